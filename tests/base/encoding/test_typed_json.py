"""Concurrent first use of a type by several threads does not crash the process."""

import subprocess
import sys

PROGRAM = """
import sys, threading
import msgspec
from loki_py.base.encoding.typed_json import converted, decoder_of

THREADS, TYPES = 4, 300
sys.setswitchinterval(1e-6)

def read(kind, barrier, found):
    barrier.wait()
    one = decoder_of(kind).decode(b'{"inner": {"a0": {"b": "c"}}, "count": 1}')
    found.append(converted(one, kind).inner.a0["b"])

for number in range(TYPES):
    fields = [(f"a{i}", dict[str, str] | None, None) for i in range(12)]
    inner = msgspec.defstruct(f"Inner{number}", fields)
    kind = msgspec.defstruct(f"Outer{number}", [("inner", inner), ("count", int)])
    barrier, found = threading.Barrier(THREADS), []
    threads = [
        threading.Thread(target=read, args=(kind, barrier, found))
        for _ in range(THREADS)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert found == ["c"] * THREADS
"""


def test_threads_can_create_decoders_for_a_new_type_concurrently():
    """Without the lock, the process dies of SIGSEGV within a few dozen types."""
    process = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True)

    assert process.returncode == 0, process.stderr.decode()
