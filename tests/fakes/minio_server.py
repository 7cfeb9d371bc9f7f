"""A real MinIO for tests, which are skipped without it."""

from pathlib import Path

from fakes.required import require

from launcher.minio import Minio


class MinioServer(Minio):
    def __init__(self, folder: Path) -> None:
        require("minio")
        super().__init__(folder)
