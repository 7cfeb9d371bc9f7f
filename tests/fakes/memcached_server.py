"""A real memcached for tests, which are skipped without it."""

from fakes.required import require

from launcher.memcached import Memcached


class MemcachedServer(Memcached):
    def __init__(self) -> None:
        require("memcached")
        super().__init__()
