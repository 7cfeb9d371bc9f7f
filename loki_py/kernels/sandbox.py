"""Run the kernels: the C files beside this one, compiled to WebAssembly.

`scripts/kernels` compiles them to `kernels.wasm`, which runs on every machine, in a
memory of its own. If a mistake in C reads or writes outside that memory, the call
raises an exception; it cannot touch the server's data.
"""

import ctypes
import struct
import threading
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import wasmtime

PADDING = 128
"""Bytes behind each input and output that a kernel may read or write."""

KEPT_BYTES_MAX = 32 << 20
"""A memory that had to be larger is given back after the call."""

_LOCKED_BYTES_MAX = 128 << 10
"""Shorter inputs are copied without releasing the GIL, which would take longer."""

_QUOTES = b'"' * PADDING
"""Follows each input, so that a JSON string ends there at the latest."""

_NO_VALUES = SimpleNamespace(params=(), results=())
_WHOLE_MEMORY = ctypes.c_ubyte * (1 << 32)
_PAGE_BYTES = 65_536
_FILE = Path(__file__).with_name("kernels.wasm")


class Output(NamedTuple):
    """Room for values that a kernel writes; it is not cleared before."""

    kind: type[np.generic]
    length: int


class Sandbox:
    """One memory, and the kernels that work in it. Not thread-safe."""

    def __init__(self) -> None:
        engine, module = compiled()
        self._store = wasmtime.Store(engine)
        exports = wasmtime.Instance(self._store, module, []).exports(self._store)
        self._exports: dict[str, Any] = dict(exports)
        self._memory: wasmtime.Memory = self._exports["memory"]
        self._first = self._exports["__heap_base"].value(self._store)
        self._arguments = self._exports["arguments"].value(self._store)
        self._bytes = memoryview(b"")
        for each in self._exports.values():
            if isinstance(each, wasmtime.Func):
                # Each call would look this up, and release the GIL six times for it.
                vars(each)["type"] = lambda _: _NO_VALUES

    @property
    def size_bytes(self) -> int:
        return len(self._bytes)

    def run(self, kernel: str, *arguments: Any) -> list[npt.NDArray[Any]]:
        """See `run`."""
        numbers, outputs = [], []
        end = self._first
        for each in arguments:
            if isinstance(each, int):
                numbers.append(each)
                continue
            end += -end % PADDING
            numbers.append(end)
            if isinstance(each, Output):
                outputs.append((*each, end))
                end += np.dtype(each.kind).itemsize * each.length + PADDING
                continue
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

    def _grow(self, size_bytes: int) -> None:
        memory, store = self._memory, self._store
        pages = -(-size_bytes // _PAGE_BYTES)
        memory.grow(store, max(pages - memory.size(store), 0))
        address = ctypes.addressof(memory.data_ptr(store).contents)
        mapped: Any = _WHOLE_MEMORY.from_address(address)
        mapped.store = store  # the memory lives as long as an output refers to it
        self._bytes = memoryview(mapped).cast("B")[: pages * _PAGE_BYTES]


_of_thread: dict[int, Sandbox] = {}


def run(kernel: str, *arguments: Any) -> list[npt.NDArray[Any]]:
    """Call a kernel and return its outputs, which this thread's next call overwrites.

    The kernel gets a structure with 32 bits for each argument, which is one of:

    - a number, passed as it is;
    - contiguous bytes or a numpy array, or a list of them to be joined: the address of
      a copy is passed;
    - an `Output`, whose address is passed.
    """
    thread = threading.get_ident()
    sandbox = _of_thread.pop(thread, None) or Sandbox()
    outputs = sandbox.run(kernel, *arguments)
    # After an exception it is dropped too, as the kernel's stack is not unwound.
    if sandbox.size_bytes <= KEPT_BYTES_MAX:
        _of_thread[thread] = sandbox
    return outputs


def release_memories() -> None:
    """Give back the memories of all threads; a new one takes 0.2 ms.

    Outputs that are in use stay valid.
    """
    _of_thread.clear()


@cache
def compiled() -> tuple[wasmtime.Engine, wasmtime.Module]:
    """Compile the kernels for this machine, once a process."""
    config = wasmtime.Config()
    config.parallel_compilation = False  # its threads would stay, each with a heap
    engine = wasmtime.Engine(config)
    return engine, wasmtime.Module.from_file(engine, str(_FILE))
