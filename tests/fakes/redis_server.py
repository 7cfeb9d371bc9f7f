"""A real Redis that tests can start, kill and freeze."""

from collections.abc import Sequence
from pathlib import Path

from fakes.required import require

from launcher.ports import free_port
from launcher.programs import Program, start_listening


class RedisServer(Program):
    """One server, whose `lines` of configuration may use `{port}`."""

    def __init__(self, folder: Path, *lines: str, is_sentinel: bool = False) -> None:
        self.port = free_port()
        self._folder, self._is_sentinel = folder / str(self.port), is_sentinel
        self._folder.mkdir()
        own = ["bind 127.0.0.1", "port {port}", f"dir {self._folder}", *lines]
        if not is_sentinel:
            own.append('save ""')
        self._file = self._folder / "redis.conf"
        self._file.write_text("\n".join(own).replace("{port}", str(self.port)))

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    def start(self) -> None:
        self._process = start_listening(self._command)

    def _command(self) -> tuple[Sequence[str], int]:
        mode = ["--sentinel"] if self._is_sentinel else []
        return [require("redis-server"), str(self._file), *mode], self.port
