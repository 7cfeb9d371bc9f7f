"""Tests that need a missing program are skipped and summarized, or fail in CI."""

import re
from pathlib import Path

import pytest
from fakes import required

from launcher.install import command_for


@pytest.fixture
def nothing_installed(monkeypatch):
    monkeypatch.setattr(required, "find", lambda _: None)


@pytest.mark.usefixtures("nothing_installed")
def test_skips_for_missing_programs_are_summarized_with_install_commands(monkeypatch):
    monkeypatch.delenv("CI", raising=False)
    reasons = ["Skipped: runs with --nightly"]
    for name in ("etcd", "helm", "etcd", "nft"):
        with pytest.raises(pytest.skip.Exception) as skipped:
            required.require(name)
        reasons.append(f"Skipped: {skipped.value}")

    assert required.summary(reasons) == [
        "4 for lack of etcd, helm, nft",
        f"NOT TESTED: etcd; run: {command_for(['etcd'])}",
        "as root, scripts/test --install installs nftables",
        "with micromamba on PATH, scripts/test --all installs kubernetes-helm",
        "1: runs with --nightly",
    ]
    assert required.summary([]) == []


@pytest.mark.usefixtures("nothing_installed")
def test_missing_program_fails_in_ci(monkeypatch):
    monkeypatch.setenv("CI", "true")

    with pytest.raises(pytest.fail.Exception, match="NOT TESTED: etcd"):
        required.require("etcd")


def test_script_installs_every_program_that_tests_may_require():
    script = (Path(__file__).parents[1] / "scripts" / "programs").read_text()
    lists = " ".join(re.findall(r"=\((.*?)\)", script, re.DOTALL))

    assert set(lists.split()) == {
        f"{program}:{package}"
        for program, packages in (required.DEBIAN | required.CONDA_FORGE).items()
        for package in packages.split()
    }
