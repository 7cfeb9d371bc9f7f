"""Take an earlier release from the history of Git."""

import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
RELEASED = "7a67cee7"


def extract(commit, folder, *paths):
    """Write these paths of a commit into a folder, or all its files."""
    command = ["git", "-C", ROOT, "archive", commit, *paths]
    archive = subprocess.run(command, capture_output=True)
    if archive.returncode:
        pytest.skip(f"the repository lacks the commit {commit}")
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)


def prefix_of(commit, folder):
    """Return the command prefix that runs a release."""
    extract(commit, folder, "loki_py")
    # Without this, the release would report the version of the installed package.
    (info := folder / f"loki_py-{commit}.dist-info").mkdir()
    (info / "METADATA").write_text(f"Name: loki-py\nVersion: 0+{commit}\n")
    return "env", f"PYTHONPATH={folder}", "PYTHONDONTWRITEBYTECODE="
