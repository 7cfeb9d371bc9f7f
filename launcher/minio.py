"""A real MinIO on loopback, without console, update checks or telemetry."""

import time
import uuid
from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config

from launcher.ports import free_port
from launcher.programs import READY_S_MAX, Program, StartFailed, path_of, responds_ok

ACCESS_KEY = "loki-py-test"
SECRET_KEY = "loki-py-test-secret"  # noqa: S105  # the server listens on loopback only
REGION = "us-east-1"


class Minio(Program):
    """A MinIO that stores its objects in a folder, so they survive a restart."""

    def __init__(self, folder: Path) -> None:
        self._binary = path_of("minio")
        self.port = free_port()
        self._folder = folder

    @property
    def endpoint(self) -> str:
        return f"127.0.0.1:{self.port}"

    def start(self) -> None:
        """Start the server, and return when it accepts writes."""
        super().start()
        deadline_s = time.monotonic() + READY_S_MAX
        while not responds_ok(self.port, "/minio/health/cluster"):
            if time.monotonic() > deadline_s:
                self.kill()
                raise StartFailed(f"MinIO is not ready after {READY_S_MAX} s")
            time.sleep(0.05)

    def client(self) -> Any:
        """Return a boto3 client; the caller closes it."""
        return boto3.client(
            "s3",
            endpoint_url=f"http://{self.endpoint}",
            region_name=REGION,
            aws_access_key_id=ACCESS_KEY,
            aws_secret_access_key=SECRET_KEY,
            config=Config(s3={"addressing_style": "path"}, proxies={}),
        )

    def new_bucket(self, name: str = "") -> str:
        """Create a bucket unless it exists; return its name, by default a new one."""
        # obstore percent-encodes a hyphen, and MinIO's policies then do not match.
        name = name or f"bucket{uuid.uuid4().hex[:8]}"
        with (
            closing(self.client()) as client,
            suppress(client.exceptions.BucketAlreadyOwnedByYou),
        ):
            client.create_bucket(Bucket=name)
        return name

    def settings(self, bucket: str, *, port: int | None = None) -> dict[str, str]:
        """Return loki-py settings for a bucket; pass `port` to go through a proxy."""
        s3 = {
            "bucketnames": bucket,
            "endpoint": f"127.0.0.1:{port or self.port}",
            "insecure": "true",
            "region": REGION,
            "access_key_id": ACCESS_KEY,
            "secret_access_key": SECRET_KEY,
            "s3forcepathstyle": "true",
        }
        return {f"common.storage.s3.{key}": value for key, value in s3.items()}

    def _command(self) -> tuple[Sequence[str], int]:
        self._folder.mkdir(parents=True, exist_ok=True)
        command = [
            "env",
            f"MINIO_ROOT_USER={ACCESS_KEY}",
            f"MINIO_ROOT_PASSWORD={SECRET_KEY}",
            "MINIO_UPDATE=off",
            "MINIO_BROWSER=off",
            "MINIO_CALLHOME_ENABLE=off",
            "MINIO_SCANNER_SPEED=slowest",
            # Allows data on the root file system, and preallocates less memory.
            "MINIO_CI_CD=on",
            self._binary,
            "server",
            "--quiet",
            f"--address={self.endpoint}",
            f"--certs-dir={self._folder}/certs",
            f"{self._folder}/data",
        ]
        return command, self.port
