"""An object store whose uploads fail while it is away."""

from fakes.memory_store import MemoryStore

from loki_py.errors import Unavailable


class AwayStore(MemoryStore):
    """An object store that rejects uploads while `is_unreachable` is set."""

    is_unreachable = True

    def put(self, key, data):
        if self.is_unreachable:
            raise Unavailable("not reached")
        super().put(key, data)
