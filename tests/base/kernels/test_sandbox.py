"""The WebAssembly kernels match their source and cannot leave their sandbox."""

import gc
import subprocess
import sys
import threading
from pathlib import Path

import numpy as np
import pytest
import wasmtime

from loki_py.base.kernels import sandbox as module
from loki_py.base.kernels.sandbox import Output, run

ROOT = Path(__file__).parents[3]


@pytest.mark.slow
def test_compiled_file_matches_the_source(tmp_path):
    compiled = tmp_path / "kernels.wasm"
    subprocess.run([ROOT / "scripts" / "kernels", compiled], check=True)

    assert (
        compiled.read_bytes()
        == (ROOT / "loki_py/base/kernels/kernels.wasm").read_bytes()
    )


def number_of(digit, *, spare_bytes=0):
    """Run a kernel that parses `digit` as a number, and return its output array."""
    view = b"\x01\0\0\0" + digit + bytes(11 + spare_bytes)
    return run(
        "scale_numbers", 1, view, 1, bytes(8), np.ones(1), Output(np.float64, 1)
    )[0]


def test_out_of_bounds_access_raises_and_the_next_call_works():
    """Runs in a subprocess: other tests load chDB, which takes over SIGSEGV."""
    command = [sys.executable, __file__]

    assert subprocess.run(command, capture_output=True).stdout == b"survived\n"


def access_out_of_bounds():
    with pytest.raises(wasmtime.Trap, match="out of bounds"):
        run("decode_json", *[2**32 - 16] * 17)

    assert number_of(b"2")[0] == 2


def test_large_sandbox_memory_is_released_and_its_outputs_stay_valid(monkeypatch):
    monkeypatch.setattr(module, "RETAINED_BYTES_MAX", 4 << 20)
    count = number_of(b"2", spare_bytes=8 << 20)

    number_of(b"3")
    gc.collect()

    assert count[0] == 2
    assert module._of_thread[threading.get_ident()].size_bytes < 4 << 20


def test_kernel_outputs_stay_valid_after_release_memories():
    count = number_of(b"2")

    module.release_memories()
    number_of(b"3")
    gc.collect()

    assert count[0] == 2


if __name__ == "__main__":
    access_out_of_bounds()
    sys.stdout.write("survived\n")


def test_threads_that_start_together_compile_the_kernels_once():
    code = """
from concurrent.futures import ThreadPoolExecutor
from loki_py.base.kernels.sandbox import compiled
with ThreadPoolExecutor(8) as pool:
    results = [*pool.map(lambda _: compiled(), range(8))]
print(len({*map(id, results)}))
"""
    assert subprocess.check_output([sys.executable, "-c", code]) == b"1\n"
