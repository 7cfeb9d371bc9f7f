"""Build the client's wheel from `loki_py/client`, as the package `loki_py_client`.

The two wheels must share no file, or uninstalling one would break the other
(docs/decisions/0032-the-client-is-copied-under-another-name.md).
"""

import shutil
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

PACKAGE = "loki_py_client"
ALIAS = f'''"""`loki_py.client` without the server, whose own package has precedence."""

import sys

import {PACKAGE}

sys.modules[__name__] = {PACKAGE}
'''


def files_of(source: Path) -> dict[str, str]:
    """Return the text of each file of the wheel, by its path."""
    files = {"loki_py/client.py": ALIAS, f"{PACKAGE}/py.typed": ""}
    for path in (*source.glob("client/**/*.py"), source / "errors.py"):
        text = path.read_text("utf-8").replace("from loki_py.client", f"from {PACKAGE}")
        text = text.replace("from loki_py.errors", f"from {PACKAGE}.errors")
        name = path.relative_to(source).as_posix().removeprefix("client/")
        files[f"{PACKAGE}/{name}"] = text
    return files


class CopyClient(BuildHookInterface):
    def initialize(self, _version: str, build_data: dict[str, Any]) -> None:
        checkout = Path(self.root).parent
        self._folder = Path(tempfile.mkdtemp(prefix="loki-py-client-"))
        included = build_data["force_include"]
        included[str(checkout / "LICENSE")] = f"{PACKAGE}/LICENSE"
        for name, text in files_of(checkout / "loki_py").items():
            path = self._folder / name
            path.parent.mkdir(exist_ok=True, parents=True)
            path.write_text(text, "utf-8")
            included[str(path)] = name

    def finalize(self, *_: object) -> None:
        shutil.rmtree(self._folder)
