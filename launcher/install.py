"""Get etcd, memcached, MinIO and some tools into `.venv/servers`, without root.

    python -m launcher.install NAME…

With apt, Debian's packages are unpacked. Other programs come from conda-forge.
Debian has no MinIO, and conda-forge no memcached.
"""

import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from launcher.programs import VENV, StartFailed, find

FOLDER = VENV / "servers"
SERVERS = ("etcd", "memcached", "minio")
DEBIAN = {
    "curl": "curl",
    "etcd": "etcd-server",
    "memcached": "memcached",
    "openssl": "openssl",
    "rsyslogd": "rsyslog-gnutls",  # for tests; installing it would remove syslog-ng
}
CONDA_FORGE = {
    "curl": "curl",
    "etcd": "etcd",
    "minio": "minio-server",
    "openssl": "openssl",
}
OTHER_INSTALLERS = {
    "dnf": "sudo dnf install",
    "yum": "sudo yum install",
    "zypper": "sudo zypper install",
    "pacman": "sudo pacman -S",
    "apk": "sudo apk add",
    "brew": "brew install",
}
STEP_S_MAX = 600


def install_missing(names: Sequence[str] = SERVERS) -> None:
    """Install what is missing. Raises: StartFailed with the command to do so."""
    if not _missing(names):
        return
    (FOLDER / "bin").mkdir(parents=True, exist_ok=True)
    sources = (_debian_packages(), _from_debian), (CONDA_FORGE, _from_conda_forge)
    with tempfile.TemporaryDirectory(dir=FOLDER) as scratch:
        for packages, install in sources:
            for name in _missing([each for each in names if each in packages]):
                print(f"launcher: installing {name} into {FOLDER}", file=sys.stderr)
                try:
                    install(name, Path(scratch))
                except (OSError, subprocess.SubprocessError) as error:
                    said = str(getattr(error, "stderr", None) or error).strip()
                    last_line = said.rpartition("\n")[2]
                    print(f"launcher: that failed: {last_line}", file=sys.stderr)
    if missing := _missing(names):
        raise StartFailed(f"install {', '.join(missing)} with: {command_for(missing)}")


def other_python(version: str) -> Path:
    """Return an interpreter of this version, with pip; it is installed on first use."""
    prefix = FOLDER / f"python-{version}"
    if not prefix.exists():
        FOLDER.mkdir(exist_ok=True)
        with tempfile.TemporaryDirectory(dir=FOLDER) as scratch:
            _install_exactly([f"python={version}", "pip"], prefix, Path(scratch))
    return prefix / "bin" / "python"


def command_for(names: Sequence[str]) -> str:
    """Return the shell command that installs these programs on this machine."""
    commands, debian = [], _debian_packages()
    if packages := [debian[name] for name in names if name in debian]:
        commands.append(f"sudo apt-get install {' '.join(packages)}")
    others = [name for name in names if name not in debian]
    if packages := [CONDA_FORGE[name] for name in others if name in CONDA_FORGE]:
        prefix = FOLDER / "conda"
        verb = "install" if (prefix / "conda-meta").exists() else "create"
        target = f"-p {shlex.quote(str(prefix))} -c conda-forge"
        commands.append(f"micromamba {verb} -y {target} {' '.join(packages)}")
    if rest := " ".join(name for name in others if name not in CONDA_FORGE):
        installer = next(filter(shutil.which, OTHER_INSTALLERS), None)
        if installer is None:
            advice = f"your system's package manager for {rest}"
            return "  # and ".join([*commands, advice])
        commands.append(f"{OTHER_INSTALLERS[installer]} {rest}")
    return " && ".join(commands)


def _debian_packages() -> dict[str, str]:
    return DEBIAN if shutil.which("apt-get") else {}


def _missing(names: Sequence[str]) -> list[str]:
    return [name for name in names if find(name) is None]


def _from_debian(name: str, scratch: Path) -> None:
    """Unpack a package and the libraries that the machine lacks; write a wrapper."""
    lists, archives, root = scratch / "lists", scratch / name, FOLDER / name
    has_lists = lists.exists()
    for folder in (lists, archives):
        (folder / "partial").mkdir(parents=True, exist_ok=True)
    options = [
        f"Dir::State::Lists={lists}",
        f"Dir::Cache={scratch}",
        f"Dir::Cache::Archives={archives}",
        "Debug::NoLocking=1",
        "APT::Install-Recommends=0",
    ]
    apt = ["apt-get", "-qq", *(word for each in options for word in ("-o", each))]
    if not has_lists:
        _run(*apt, "update")
    _run(*apt, "install", "--download-only", "--reinstall", DEBIAN[name])
    for package in archives.glob("*.deb"):
        _run("dpkg-deb", "--extract", str(package), str(root))
    program = next(root.glob(f"usr/sbin/{name}"), root / "usr" / "bin" / name)
    _run("test", "-x", program)
    libraries = ":".join(map(str, root.glob("**/lib/*-linux-*")))
    wrapper = FOLDER / "bin" / name
    wrapper.write_text(
        f"#!/bin/sh\nLD_LIBRARY_PATH={shlex.quote(libraries)} "
        f'exec {shlex.quote(str(program))} "$@"\n'
    )
    wrapper.chmod(0o755)


def _from_conda_forge(name: str, scratch: Path) -> None:
    prefix = FOLDER / "conda"
    names = [n for n in CONDA_FORGE if n == name or (prefix / "bin" / n).exists()]
    _install_exactly([CONDA_FORGE[each] for each in names], prefix, scratch)


def _install_exactly(packages: Sequence[str], prefix: Path, scratch: Path) -> None:
    program = Path(__file__).with_name("conda_forge.py")
    _run(sys.executable, "-P", program, scratch, prefix, *packages)


def _run(*command: str | Path) -> None:
    # scripts/setup writes this file on a machine without certificates.
    authorities = VENV / "authorities.pem"
    trusted = {"SSL_CERT_FILE": str(authorities)} if authorities.exists() else {}
    subprocess.run(
        command,
        check=True,
        capture_output=True,
        text=True,
        timeout=STEP_S_MAX,
        env=trusted | dict(os.environ),
    )


if __name__ == "__main__":
    try:
        install_missing(sys.argv[1:])
    except StartFailed as failure:
        sys.exit(f"launcher: {failure}")
