"""Download what images are made from, once, into `.venv/images`.

The sandbox reaches no registry. So base images are made from Debian's and conda-forge's
packages, and builds get their own packages from the folder `PACKAGES`.
"""

import contextlib
import re
import shutil
import subprocess
import tempfile
from hashlib import sha256
from pathlib import Path

from fakes.required import require

from launcher.install import other_python
from launcher.programs import VENV

CACHE = VENV / "images"
PACKAGES = CACHE / "packages"
STEP_S_MAX = 1200
BUILDS_INSTALL = ("etcd-server", "tini")
LEFT_OUT_OF_SLIM = (
    "usr/share/doc", "usr/share/locale", "usr/share/man", "var/cache/apt",
    "var/lib/apt/lists",
)  # fmt: skip


def system_archive(suite, debian=(), conda_forge=()):
    """Return a tar file of Debian, with conda-forge's packages in /usr/local."""
    archive = CACHE / f"{'+'.join([suite, *debian, *conda_forge])}.tar"
    if archive.exists():
        return archive
    with _scratch() as folder:
        root = folder / "root"
        include = f"--include={','.join(['ca-certificates', 'netbase', *debian])}"
        bootstrap = require("debootstrap"), "--variant=minbase", include
        _run("unshare", "--mount", *bootstrap, suite, root)
        _download_debs(root, PACKAGES / suite)
        _run(
            *("micromamba", "create", "--yes", "--always-copy", "--override-channels"),
            *("--channel=conda-forge", "--relocate-prefix=/usr/local"),
            *(f"--prefix={folder}/local", *conda_forge),
        )
        (root / "usr/local/man").unlink()
        _run("cp", "-a", f"{folder}/local/.", root / "usr/local")
        left_out = [f"--exclude=./{each}/*" for each in LEFT_OUT_OF_SLIM]
        _run("tar", "-C", root, *left_out, "-cf", folder / "tar", ".")
        return (folder / "tar").rename(archive)


def download_wheels(lock, python_version):
    """Add the wheels of a lock file to `PACKAGES`, with a folder for each project."""
    mark = CACHE / f"{sha256(lock.read_bytes()).hexdigest()}-{python_version}"
    if mark.exists():
        return
    # pip chooses among a lock file's conditions by its own version of Python.
    pip = other_python(python_version), "-m", "pip"
    with _scratch() as folder:
        options = "--require-hashes", "--no-deps", "--only-binary=:all:"
        _run(*pip, "download", *options, "-r", lock, "-d", folder)
        for wheel in folder.glob("*.whl"):
            project = re.sub(r"[_.]+", "-", wheel.name.partition("-")[0]).lower()
            (PACKAGES / "wheels" / project).mkdir(parents=True, exist_ok=True)
            wheel.rename(PACKAGES / "wheels" / project / wheel.name)
    mark.touch()


def _download_debs(root, target):
    """Make `target` a repository with the system's packages and `BUILDS_INSTALL`."""
    apt = "apt-get", "-qq", "-o", f"Dir={root}", "-o", "APT::Install-Recommends=0"
    _run(*apt, "update")
    _run(*apt, "install", "--download-only", *BUILDS_INSTALL)
    shutil.copytree(root / "var/cache/apt/archives", target, dirs_exist_ok=True)
    index = _run(require("dpkg-scanpackages"), ".", cwd=target)
    (target / "Packages").write_text(index)


@contextlib.contextmanager
def _scratch():
    CACHE.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=CACHE) as folder:
        yield Path(folder)


def _run(*command, cwd=None):
    done = subprocess.run(
        command, cwd=cwd, capture_output=True, text=True, timeout=STEP_S_MAX
    )
    assert done.returncode == 0, (done.stdout + done.stderr)[-3000:]
    return done.stdout
