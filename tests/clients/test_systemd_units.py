"""The manual's systemd units are valid, and may write what its examples name."""

import re
import subprocess
from pathlib import Path

import pytest
from fakes.required import require

from launcher.member import PROGRAM

DOCS = Path(__file__).parents[2] / "docs"
PAGES = {path.name: path.read_text() for path in DOCS.rglob("*.md")}
UNITS = {"store": (DOCS.parent / "deploy/loki-py.service").read_text()} | {
    name: block
    for name, page in PAGES.items()
    for block in re.findall(r"(?s)```ini\n(.*?)```", page)
    if "[Service]" in block
}


@pytest.mark.parametrize("page", UNITS)
def test_systemd_accepts_the_unit(page, tmp_path):
    unit = tmp_path / "example.service"
    unit.write_text(UNITS[page].replace("/opt/loki-py/bin/loki-py", str(PROGRAM)))

    done = subprocess.run(
        [require("systemd-analyze"), "verify", unit], capture_output=True, text=True
    )

    assert (done.returncode, unit.name in done.stderr) == (0, False), done.stderr


@pytest.mark.parametrize("page", ["install.md", "cluster-setup.md"])
def test_configuration_chooses_the_data_directory(page):
    """An option of the unit would override a member's own directory."""
    (folder,) = re.findall(r"StateDirectory=(.+)", UNITS["store"])

    assert "--data-dir" not in UNITS["store"]
    assert f"path_prefix: /var/lib/{folder}" in PAGES[page]


@pytest.mark.parametrize("page", ["install.md", "cluster-setup.md"])
def test_page_adds_the_fixed_user_that_a_mounted_disk_needs(page):
    settings = dict(re.findall(r"(?m)^(\w+)=(.+)", UNITS["store"]))

    assert "DynamicUser" not in settings
    assert re.search(rf"(?m)^useradd .* {settings['User']}$", PAGES[page])


def test_unit_may_write_the_audit_file_of_the_examples():
    """With `ProtectSystem`, everything is read-only except the unit's own folders."""
    parents = {"State": "/var/lib", "Logs": "/var/log"}
    folders = re.findall(r"(?m)^(State|Logs)Directory=(.+)", UNITS["store"])
    files = re.findall(r"audit_file: (/\S+)", "".join(PAGES.values()))

    assert files
    assert {Path(file).parent for file in files} <= {
        Path(parents[kind], name) for kind, name in folders
    }
