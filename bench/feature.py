"""Run the benchmark of one feature.

feature.py                    list the benchmarks
feature.py NAME [OPTION ...]  run one; `NAME --help` has its options
"""

import ast
import importlib
import sys
from pathlib import Path

FOLDER = Path(__file__).with_name("features")


def summaries() -> dict[str, str]:
    """Return the first line of each benchmark's docstring, without importing it."""
    return {
        path.stem: ast.get_docstring(ast.parse(path.read_text())).splitlines()[0]
        for path in sorted(FOLDER.glob("[a-z]*.py"))
    }


def main() -> int | None:
    known, name = summaries(), sys.argv[1] if sys.argv[1:] else "--help"
    if name not in known:
        print(__doc__, *(f"{n:13}{text}" for n, text in known.items()), sep="\n")
        return 0 if name in {"-h", "--help"} else 2
    sys.argv[:2] = [f"feature.py {name}"]
    # Some benchmarks start the tests' emulators.
    sys.path.append(str(FOLDER.parents[1] / "tests"))
    return importlib.import_module(f"bench.features.{name}").main()


if __name__ == "__main__":
    sys.exit(main())
