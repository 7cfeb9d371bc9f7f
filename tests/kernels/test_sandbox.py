"""The kernels are what their source says, and can harm nothing outside their memory."""

import gc
import subprocess
import threading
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


def keys_of(text):
    return run("grid_keys", text, len(text), Output(np.uint32, 9), Output(np.uint32, 1))


def test_a_kernel_that_leaves_its_memory_raises_and_the_next_call_works():
    with pytest.raises(wasmtime.Trap, match="out of bounds"):
        run("decode_json", *[2**32 - 16] * 17)

    assert keys_of(b"two pieces of it")[1][0] == 2


def test_a_large_memory_is_given_back_once_its_outputs_are(monkeypatch):
    monkeypatch.setattr(module, "KEPT_BYTES_MAX", 4 << 20)
    _, count = keys_of(bytes(8 << 20) + b"another")

    keys_of(b"x")
    gc.collect()

    assert count[0] == 2
    assert module._of_thread[threading.get_ident()].size_bytes < 4 << 20


def test_outputs_outlive_the_release_of_all_memories():
    _, count = keys_of(b"two pieces of it")

    module.release_memories()
    keys_of(b"")
    gc.collect()

    assert count[0] == 2
