"""A real memcached."""

from collections.abc import Sequence

from launcher.ports import free_port
from launcher.programs import Program, path_of


class Memcached(Program):
    """One server; a restart loses its contents."""

    def __init__(self) -> None:
        self._binary = path_of("memcached")
        self.port = free_port()

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    def settings(self) -> dict[str, str]:
        """Return the loki-py settings that use this server."""
        section = "chunk_store_config.chunk_cache_config.memcached_client"
        return {f"{section}.addresses": self.address}

    def _command(self) -> tuple[Sequence[str], int]:
        listening = "-l", "127.0.0.1", "-p", str(self.port)
        # Only root needs `-u`. Another user would lose the signal of a parent's death.
        return [self._binary, "-u", "root", *listening], self.port
