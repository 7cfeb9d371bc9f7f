"""msgspec crashes if two threads use a type for the first time concurrently."""

import ast
import subprocess
import sys
from pathlib import Path

import loki_py

RACE = """
import dataclasses, sys, threading, msgspec
from concurrent.futures import ThreadPoolExecutor
from loki_py.base.encoding.typed_json import unpacked

sys.setswitchinterval(1e-6)
fields = {f"f{n}": list[dict[str, tuple[int, ...]]] for n in range(30)}
data = msgspec.msgpack.encode({"inner": dict.fromkeys(fields, [])})
barrier = threading.Barrier(4)
with ThreadPoolExecutor(4) as pool:
    for _ in range(300):
        inner = dataclasses.make_dataclass("Inner", fields.items())
        kind = msgspec.defstruct("Outer", [("inner", inner | None)])
        list(pool.map(lambda _: (barrier.wait(), unpacked(data, kind)), range(4)))
"""


def test_concurrent_first_decoding_of_a_type_does_not_crash(tmp_path):
    done = subprocess.run([sys.executable, "-c", RACE], cwd=tmp_path, check=False)

    assert done.returncode == 0


def calls_with_our_types(source):
    """Yield the calls inside functions that pass one of our types to msgspec."""
    nodes = ast.walk(ast.parse(source))
    functions = (
        n for n in nodes if isinstance(n, ast.FunctionDef | ast.AsyncFunctionDef)
    )
    for call in (n for f in functions for n in ast.walk(f) if isinstance(n, ast.Call)):
        name = ast.unparse(call.func)
        if name.startswith("msgspec."):
            kinds = [each.value for each in call.keywords if each.arg == "type"]
            kinds += call.args[:1] if name.endswith("Decoder") else []
            kinds += call.args[1:2] if name.endswith("convert") else []
            names = {
                n.id for k in kinds for n in ast.walk(k) if isinstance(n, ast.Name)
            }
            if names - {"dict", "float", "list", "msgspec", "str", "tuple"}:
                yield ast.unparse(call)


def test_only_one_module_passes_our_types_to_msgspec_after_import_time():
    found = {
        path.name: calls
        for path in Path(loki_py.__file__).parent.rglob("*.py")
        if "msgspec" in (source := path.read_text(encoding="utf-8"))
        and (calls := [*calls_with_our_types(source)])
    }

    assert list(found) == ["typed_json.py"], found
