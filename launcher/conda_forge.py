"""Install packages of conda-forge with conda's library py-rattler.

    python launcher/conda_forge.py SCRATCH PREFIX PACKAGE…

PREFIX loses the packages that are not named. SCRATCH gets the library and its caches.
`scripts/setup` runs this file to get our version of Python, so it imports none of ours.
"""

import asyncio
import importlib
import os
import subprocess
import sys
from pathlib import Path
from types import ModuleType


def load_rattler(library: Path) -> ModuleType:
    if not library.exists():
        pip = sys.executable, "-m", "pip", "--disable-pip-version-check", "--quiet"
        lock = Path(__file__).with_name("installer.lock")
        options = "--require-hashes", "--no-deps", "--requirement", lock
        subprocess.run([*pip, "install", "--target", library, *options], check=True)
    sys.path.insert(0, str(library))
    return importlib.import_module("rattler")


async def install(scratch: Path, prefix: str, packages: list[str]) -> None:
    rattler = load_rattler(scratch / "rattler")
    records = await rattler.solve(
        ["conda-forge"],
        packages,
        gateway=rattler.Gateway(cache_dir=scratch / "index"),
        virtual_packages=rattler.VirtualPackage.detect(),
    )
    await rattler.install(
        records, prefix, cache_dir=scratch / "packages", show_progress=False
    )


if __name__ == "__main__":
    asyncio.run(install(Path(sys.argv[1]), sys.argv[2], sys.argv[3:]))
    os._exit(0)  # the threads of rattler can abort a normal exit
