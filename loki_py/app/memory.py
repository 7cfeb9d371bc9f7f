"""Tune the interpreter for a server, and make allocators keep freed memory.

Every push allocates and frees a few buffers of a megabyte. By default, the allocators
return such memory to the system at once, and the system zeroes it before each reuse.
With those defaults, this costs a third of the CPU time of pushes
(docs/decisions/0004-allocators-keep-freed-memory.md).
"""

import ctypes
import gc
import os
import sys

GC_THRESHOLDS = (3_000, 2, 700)
"""High thresholds make full collections rare; requests leave few objects behind.

The first two bound the usual pause, since 10,000 objects hold the GIL for up to 10 ms.
A collection of the middle generation looks at the survivors of three young ones.
"""

SWITCH_INTERVAL_S = 0.001
"""How long a thread may hold the GIL while others wait for it.

The event loop thread handles all requests, and needs the GIL several times per request.
With Python's default of 5 ms and two busy threads, one round trip in twenty takes 35 to
50 ms instead of 1 to 3 ms. With 0.5 ms, queries need a tenth more CPU than with 1 ms.
"""

_MALLOPT_TRIM_THRESHOLD = -1
_MALLOPT_MMAP_THRESHOLD = -3
_MALLOPT_ARENA_MAX = -8
_HEAP_ALLOCATION_BYTES_MAX = 32 << 20
_TRIM_BYTES = 64 << 20

_ENVIRONMENT = {
    # Arrow's own allocator keeps free memory for each thread, which
    # `give_back_free_memory` cannot release.
    "ARROW_DEFAULT_MEMORY_POOL": "system",
    # No huge pages: the kernel would zero a whole 2 MiB page for a buffer of 1 MiB.
    "MIMALLOC_ALLOW_THP": "0",
    # Keep freed pages for 1,000 ms; once released, they are zeroed again on reuse.
    "MIMALLOC_PURGE_DELAY": "1000",
    # numpy starts a busy-waiting thread per core for linear algebra, which we never do.
    "OPENBLAS_NUM_THREADS": "1",
}


def prepare_server() -> None:
    """Configure Python for a process that serves, before libraries are imported."""
    gc.disable()  # objects created at startup are long-lived
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    keep_freed_memory()


def start_collecting() -> None:
    """Collect garbage again, except among the objects that exist now."""
    gc.freeze()
    gc.set_threshold(*GC_THRESHOLDS)
    gc.enable()


def keep_freed_memory() -> None:
    """Configure the allocators; call this before pyarrow is imported.

    Environment variables that are already set are not changed. The C library is only
    configured if it has `mallopt`.
    """
    for name, value in _ENVIRONMENT.items():
        os.environ.setdefault(name, value)
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is not None:
        mallopt(_MALLOPT_MMAP_THRESHOLD, _HEAP_ALLOCATION_BYTES_MAX)
        mallopt(_MALLOPT_TRIM_THRESHOLD, _TRIM_BYTES)
        # Else each thread has a heap of its own, and each heap keeps free memory.
        mallopt(_MALLOPT_ARENA_MAX, 1)


def give_back_free_memory() -> None:
    """Return the free pages inside the heap to the system; blocks for milliseconds.

    On its own, the C library returns only the free pages at the end of the heap.
    """
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if trim is not None:
        trim(0)
