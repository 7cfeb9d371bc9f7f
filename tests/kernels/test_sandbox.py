"""The kernels are what their source says, and can harm nothing outside their memory."""

import gc
import subprocess
from pathlib import Path

import numpy as np
import pytest
import wasmtime

from loki_py.kernels import sandbox as module
from loki_py.kernels.sandbox import Output, run

ROOT = Path(__file__).parents[2]


def test_the_compiled_file_is_what_the_source_gives(tmp_path):
    made = tmp_path / "kernels.wasm"
    subprocess.run([ROOT / "scripts" / "kernels", made], check=True)

    assert made.read_bytes() == (ROOT / "loki_py/kernels/kernels.wasm").read_bytes()


def find_in(text):
    spans = np.array([0, len(text)])
    outputs = Output(np.int64, 1), Output(np.uint32, 1)
    return run("find_text", text, len(text), spans, b"x", 1, 0, 1, *outputs)


def test_a_kernel_that_leaves_its_memory_raises_and_the_next_call_works():
    with pytest.raises(wasmtime.Trap, match="out of bounds"):
        run("decode_json", *[2**32 - 16] * 17)

    assert find_in(b"abx")[0][0] == 2


def test_a_large_memory_is_given_back_once_its_outputs_are(monkeypatch):
    monkeypatch.setattr(module, "KEPT_BYTES_MAX", 4 << 20)
    place, _ = find_in(bytes(8 << 20) + b"x")

    find_in(b"x")
    gc.collect()

    assert place[0] == 8 << 20
    assert module._of_thread.sandbox.size_bytes < 4 << 20
