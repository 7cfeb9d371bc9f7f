"""The worker process that decodes large bodies for `api/push/large_bodies.py`."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeAlias

from loki_py.app.memory import keep_freed_memory
from loki_py.base.system.worker import call_back, serve

# `wire.bodies` imports pyarrow, which must not load before `keep_freed_memory` has run.
if TYPE_CHECKING:
    from loki_py.wire.bodies import Decoder

_Request: TypeAlias = "tuple[type[Decoder], memoryview, dict[str, Any]]"


STEP_BYTES = 4 << 20
"""Smaller amounts are added up, because each reservation is a call to the parent."""


class _ParentReservation:
    """Reserves memory for one body in the server process."""

    def __init__(self) -> None:
        self._pending_bytes = 0

    def add(self, size_bytes: int) -> None:
        self._pending_bytes += size_bytes
        if self._pending_bytes >= STEP_BYTES:
            call_back(self._pending_bytes)
            self._pending_bytes = 0


def _handler_of(_settings: None) -> Callable[[_Request], object]:
    decoders: dict[type[Decoder], Decoder] = {}

    def decode(request: _Request) -> object:
        kind, body, options = request
        decoder = decoders.setdefault(kind, kind())
        return decoder.decode(bytes(body), reserve=_ParentReservation().add, **options)

    return decode


if __name__ == "__main__":
    keep_freed_memory()
    serve(_handler_of)
