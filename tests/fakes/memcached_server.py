"""A real memcached that tests can start, kill and freeze."""

from collections.abc import Sequence

from fakes.programs import Program, start_listening
from fakes.required import require

from bench.ports import free_port


class MemcachedServer(Program):
    """One server; `kill` loses its contents."""

    def __init__(self) -> None:
        self.port = free_port()

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    def start(self) -> None:
        self._process = start_listening(self._command)

    def _command(self) -> tuple[Sequence[str], int]:
        binary = require("memcached")
        command = [binary, "-u", "nobody", "-l", "127.0.0.1", "-p", str(self.port)]
        return command, self.port
