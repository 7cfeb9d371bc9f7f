"""Run the kernels: the C files beside this one, compiled to WebAssembly.

`scripts/kernels` compiles them to `kernels.wasm`, which is portable and runs in an
isolated WebAssembly memory. If a bug in C reads or writes outside that memory, the call
raises an exception; it cannot touch the server's data.
"""

import ctypes
import resource
import struct
import threading
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple, cast

import msgspec
import numpy as np
import numpy.typing as npt
import wasmtime

PADDING = 128
"""The number of spare bytes after each input and output; kernels may access them."""

RETAINED_BYTES_MAX = 32 << 20
"""A WebAssembly memory that grew beyond this size is released after the call."""

_LOCKED_BYTES_MAX = 128 << 10
"""Inputs up to this size are copied while holding the GIL; releasing it costs more."""

_QUOTES = b'"' * PADDING
"""The padding after each input: quotes, which terminate any unclosed JSON string."""

_WHOLE_MEMORY = ctypes.c_ubyte * (1 << 32)
_PAGE_BYTES = 65_536
_FILE = Path(__file__).with_name("kernels.wasm")


class Output(msgspec.Struct, frozen=True):
    """A buffer that a kernel writes to; it is not zeroed first."""

    kind: type[np.generic]
    length: int


class DirectInput(NamedTuple):
    """An input that `fill` writes directly into WebAssembly memory, saving a copy."""

    size_bytes: int
    fill: Callable[[memoryview], object]


class Sandbox:
    """An instance of the kernels with its own WebAssembly memory. Not thread-safe."""

    def __init__(self, size_bytes: int = 0) -> None:
        engine, module = compiled()
        self._store = wasmtime.Store(engine)
        instance = wasmtime.Instance(self._store, module, [])
        self._exports = cast("Mapping[str, Any]", instance.exports(self._store))
        self._memory: wasmtime.Memory = self._exports["memory"]
        self._first = self._exports["__heap_base"].value(self._store)
        self._arguments = self._exports["arguments"].value(self._store)
        self._bytes = memoryview(b"")
        if size_bytes:
            self._grow(size_bytes)

    @property
    def size_bytes(self) -> int:
        return len(self._bytes)

    def bytes_for(self, arguments: Sequence[Any]) -> int:
        """Return a memory size that is enough to `run` with these arguments."""
        total: int = self._first + 2 * PADDING * len(arguments)
        for each in arguments:
            if isinstance(each, Output):
                total += np.dtype(each.kind).itemsize * each.length
            elif isinstance(each, DirectInput):
                total += each.size_bytes
            elif not isinstance(each, int):
                parts = each if isinstance(each, list) else (each,)
                total += sum(memoryview(part).nbytes for part in parts)
        return total

    def run(self, kernel: str, *arguments: Any) -> list[npt.NDArray[Any]]:
        """Call a kernel; see the module-level function `run`."""
        numbers, outputs = [], []
        end = self._first
        for each in arguments:
            if isinstance(each, int):
                numbers.append(each)
                continue
            end += -end % PADDING
            numbers.append(end)
            if isinstance(each, Output):
                outputs.append((each.kind, each.length, end))
                end += np.dtype(each.kind).itemsize * each.length + PADDING
                continue
            if isinstance(each, DirectInput):
                end = self._fill(each, end)
            else:
                for part in each if isinstance(each, list) else (each,):
                    end = self._copy(memoryview(part).cast("B"), end)
            end = self._copy(_QUOTES, end)
        if end > len(self._bytes):
            self._grow(end)
        struct.pack_into(f"<{len(numbers)}I", self._bytes, self._arguments, *numbers)
        self._exports[kernel](self._store)
        return [np.frombuffer(self._bytes, *output) for output in outputs]

    def _copy(self, data: bytes | memoryview, start: int) -> int:
        """Copy bytes into the memory; return where they end."""
        end = start + len(data)
        if end > len(self._bytes):
            self._grow(end)
        if len(data) <= _LOCKED_BYTES_MAX:
            self._bytes[start:end] = data
        else:
            np.copyto(np.asarray(self._bytes[start:end]), data)
        return end

    def _fill(self, filled: DirectInput, start: int) -> int:
        end = start + filled.size_bytes
        if end > len(self._bytes):
            self._grow(end)
        filled.fill(self._bytes[start:end])
        return end

    def _grow(self, size_bytes: int) -> None:
        memory, store = self._memory, self._store
        pages = -(-size_bytes // _PAGE_BYTES)
        memory.grow(store, max(pages - memory.size(store), 0))
        address = ctypes.addressof(memory.data_ptr(store).contents)
        mapped: Any = _WHOLE_MEMORY.from_address(address)
        mapped.store = store  # the memory lives as long as an output refers to it
        self._bytes = memoryview(mapped).cast("B")[: pages * _PAGE_BYTES]


_of_thread: dict[int, Sandbox] = {}
_compiling = threading.Lock()


def run(kernel: str, *arguments: Any) -> list[npt.NDArray[Any]]:
    """Call a kernel and return its outputs, which this thread's next call overwrites.

    The kernel gets a structure with 32 bits for each argument, which is one of:

    - a number, passed as it is;
    - contiguous bytes or a numpy array, or a list of them to be joined: the address of
      a copy is passed;
    - a `DirectInput` or an `Output`, whose address is passed.
    """
    thread = threading.get_ident()
    sandbox = _of_thread.pop(thread, None) or Sandbox()
    if _is_address_space_limited():
        # Growing would move the memory, which earlier outputs may still point into.
        size_bytes = sandbox.bytes_for(arguments)
        if size_bytes > sandbox.size_bytes:
            sandbox = Sandbox(size_bytes + size_bytes // 4)
    outputs = sandbox.run(kernel, *arguments)
    # A sandbox that raised is never reused, because the kernel's stack is not unwound.
    if sandbox.size_bytes <= RETAINED_BYTES_MAX:
        _of_thread[thread] = sandbox
    return outputs


def release_memories() -> None:
    """Release every thread's WebAssembly memory; creating a new one takes 0.2 ms.

    Outputs that are in use stay valid.
    """
    _of_thread.clear()


@cache
def _is_address_space_limited() -> bool:
    """Return whether `ulimit -v` is set."""
    return resource.getrlimit(resource.RLIMIT_AS)[0] != resource.RLIM_INFINITY


def compiled() -> tuple[wasmtime.Engine, wasmtime.Module]:
    """Compile the kernels for this machine, once per process."""
    with _compiling:  # `cache` alone would let each of the first threads compile
        return _compiled()


@cache
def _compiled() -> tuple[wasmtime.Engine, wasmtime.Module]:
    config = wasmtime.Config()
    # Parallel compilation would leave threads behind, each with its own heap.
    config.parallel_compilation = False
    if _is_address_space_limited():
        # By default each WebAssembly memory reserves 4 GiB of address space to avoid
        # bounds checks. That would count against `ulimit -v`, so reserve none.
        config.memory_reservation = 0
        config.memory_reservation_for_growth = 0
        config.memory_guard_size = _PAGE_BYTES
    engine = wasmtime.Engine(config)
    return engine, wasmtime.Module.from_file(engine, str(_FILE))
