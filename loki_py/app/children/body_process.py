"""The child process that decodes large bodies for `api/push/large_bodies.py`."""

import gc
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from loki_py.app.memory import GC_THRESHOLDS, keep_freed_memory
from loki_py.base.encoding.expansion import in_steps
from loki_py.base.system.child_process import call_back, serve

# `wire.bodies` imports pyarrow, which must not load before `keep_freed_memory` has run.
if TYPE_CHECKING:
    from loki_py.wire.bodies import Decoder

type _Request = tuple[type[Decoder], memoryview, dict[str, Any]]


def _handler_of(_settings: None) -> Callable[[_Request], object]:
    decoders: dict[type[Decoder], Decoder] = {}

    def decode(request: _Request) -> object:
        kind, body, options = request
        decoder = decoders.setdefault(kind, kind())
        return decoder.decode(bytes(body), reserve=in_steps(call_back), **options)

    return decode


if __name__ == "__main__":
    keep_freed_memory()
    gc.set_threshold(*GC_THRESHOLDS)
    serve(_handler_of)
