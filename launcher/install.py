"""Get etcd, memcached and MinIO into `.venv/servers`, without root.

The first two are unpacked from Debian's packages. Debian has no MinIO, so it comes from
conda-forge, through conda's library py-rattler.
"""

import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

from launcher.programs import VENV, StartFailed, find

FOLDER = VENV / "servers"
DEBIAN = {"etcd": "etcd-server", "memcached": "memcached"}
CONDA_FORGE = {"minio": "minio-server"}
STEP_S_MAX = 600

_FROM_CONDA_FORGE = """
import asyncio, sys
library, prefix, *packages = sys.argv[1:]
sys.path.insert(0, library)
import rattler
async def install():
    records = await rattler.solve(
        ["conda-forge"], packages, gateway=rattler.Gateway(cache_dir=f"{library}/index"),
        virtual_packages=rattler.VirtualPackage.detect())
    await rattler.install(records, prefix, cache_dir=f"{library}/packages", show_progress=False)
asyncio.run(install())
"""  # noqa: E501


def install_missing() -> None:
    """Install what is missing. Raises: StartFailed with the command to do so."""
    for name in _missing():
        print(f"cluster: installing {name} into {FOLDER}", file=sys.stderr)
        (FOLDER / "bin").mkdir(parents=True, exist_ok=True)
        try:
            with tempfile.TemporaryDirectory(dir=FOLDER) as scratch:
                install = _from_debian if name in DEBIAN else _from_conda_forge
                install(name, Path(scratch))
        except (OSError, subprocess.SubprocessError) as error:
            said = (getattr(error, "stderr", None) or str(error)).strip()
            print(f"cluster: that failed: {said.splitlines()[-1]}", file=sys.stderr)
    if missing := _missing():
        raise StartFailed(f"install {', '.join(missing)} with: {command_for(missing)}")


def command_for(names: list[str]) -> str:
    """Return the shell command that installs these programs."""
    commands = []
    if packages := [DEBIAN[name] for name in names if name in DEBIAN]:
        commands.append(f"sudo apt-get install {' '.join(packages)}")
    if packages := [CONDA_FORGE[name] for name in names if name in CONDA_FORGE]:
        target = f"-p {shlex.quote(str(FOLDER / 'conda'))} -c conda-forge"
        commands.append(f"micromamba create -y {target} {' '.join(packages)}")
    return " && ".join(commands)


def _missing() -> list[str]:
    return [name for name in DEBIAN | CONDA_FORGE if find(name) is None]


def _from_debian(name: str, scratch: Path) -> None:
    """Unpack a package and the libraries that the machine lacks; write a wrapper."""
    lists, archives, root = scratch / "lists", scratch / "archives", FOLDER / name
    for folder in (lists, archives):
        (folder / "partial").mkdir(parents=True)
    options = [
        f"Dir::State::Lists={lists}",
        f"Dir::Cache={scratch}",
        "Debug::NoLocking=1",
        "APT::Install-Recommends=0",
    ]
    apt = ["apt-get", "-qq", *(word for each in options for word in ("-o", each))]
    _run(*apt, "update")
    _run(*apt, "install", "--download-only", "--reinstall", DEBIAN[name])
    for package in archives.glob("*.deb"):
        _run("dpkg-deb", "--extract", str(package), str(root))
    _run("test", "-x", str(program := root / "usr" / "bin" / name))
    libraries = ":".join(map(str, root.glob("**/lib/*-linux-*")))
    wrapper = FOLDER / "bin" / name
    wrapper.write_text(
        f"#!/bin/sh\nLD_LIBRARY_PATH={shlex.quote(libraries)} "
        f'exec {shlex.quote(str(program))} "$@"\n'
    )
    wrapper.chmod(0o755)


def _from_conda_forge(name: str, scratch: Path) -> None:
    lock, library = Path(__file__).with_name("installer.lock"), str(scratch)
    pip = "-m", "pip", "install", "--quiet", "--require-hashes", "--no-deps"
    _run(sys.executable, *pip, "--target", library, "--requirement", str(lock))
    prefix = str(FOLDER / "conda")
    _run(sys.executable, "-c", _FROM_CONDA_FORGE, library, prefix, CONDA_FORGE[name])


def _run(*command: str) -> None:
    subprocess.run(
        command, check=True, capture_output=True, text=True, timeout=STEP_S_MAX
    )
