"""The command line's input and output do not depend on the locale."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

PROGRAM = Path(sys.executable).parent / "loki-py"
LINES = "Grüße 日本\nzwei\n".encode()


@pytest.mark.parametrize(
    "locale",
    [
        {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"},
        {"PYTHONIOENCODING": "latin-1"},
    ],
)
def test_query_prints_lines_as_they_are_in_any_locale(locale):
    done = subprocess.run(
        [PROGRAM, "--stdin", "query", "-q", "-o", "raw", '|= "ü"'],
        env={**os.environ, **locale},
        input=LINES,
        capture_output=True,
    )

    assert (done.stdout, done.stderr) == ("Grüße 日本\n".encode(), b"")
