"""Find a program that a test needs; without it the test is skipped, or fails in CI."""

import os
from collections import Counter
from collections.abc import Iterable

import pytest

from launcher import install
from launcher.programs import find

LAUNCHER = install.DEBIAN | install.CONDA_FORGE
DEBIAN = {
    "cc": "gcc",
    "chromium": "chromium",
    "debootstrap": "debootstrap",
    "dpkg-scanpackages": "dpkg-dev",
    "ip": "iproute2",
    "logger": "bsdutils",
    "nft": "nftables",
    "prometheus": "prometheus",
    "prometheus-alertmanager": "prometheus-alertmanager",
    "redis-server": "redis-server",
    "syslog-ng": "syslog-ng-core syslog-ng-mod-http",
    "systemd-analyze": "systemd",
}
CONDA_FORGE = {
    "aardvark-dns": "aardvark-dns",
    "docker-compose": "docker-compose",
    "helm": "kubernetes-helm",
    "kube-apiserver": "kubernetes-server",
    "kube-controller-manager": "kubernetes-server",
    "logcli": "loki-logcli",
    "nginx": "nginx",
    "node": "nodejs=26",
    "npm": "nodejs=26",
    "podman": "podman",
    "trino-server": "trino-server",
}
NPM = {"azurite-blob": "azurite"}
_MISSING = " is not installed"


def require(name: str) -> str:
    """Return the path of a program. Call it in the thread of the test or fixture."""
    assert name in LAUNCHER | DEBIAN | CONDA_FORGE | NPM, (
        f"add {name} here and to scripts/programs"
    )
    if (path := find(name)) is not None:
        return path
    if os.environ.get("CI") == "true":
        pytest.fail("\n".join([name + _MISSING, *_commands([name])]), pytrace=False)
    pytest.skip(name + _MISSING)


def summary(skip_reasons: Iterable[str]) -> list[str]:
    """Return lines that say what was skipped, and how to run it."""
    counts = Counter(reason.removeprefix("Skipped: ") for reason in skip_reasons)
    lacking = [each for each in sorted(counts) if each.endswith(_MISSING)]
    lines = []
    if names := [each.removesuffix(_MISSING) for each in lacking]:
        count = sum(map(counts.pop, lacking))
        lines += [f"{count} for lack of {', '.join(names)}", *_commands(names)]
    return lines + [f"{count}: {reason}" for reason, count in counts.most_common()]


def _commands(names: list[str]) -> list[str]:
    commands = []
    if own := [name for name in names if name in LAUNCHER]:
        commands.append(
            f"NOT TESTED: {', '.join(own)}; run: {install.command_for(own)}"
        )
    if packages := [DEBIAN[name] for name in names if name in DEBIAN]:
        commands.append(
            f"as root, scripts/test --install installs {' '.join(packages)}"
        )
    if packages := [CONDA_FORGE[name] for name in names if name in CONDA_FORGE]:
        commands.append(
            f"with micromamba on PATH, scripts/test --all installs {' '.join(packages)}"
        )
    if packages := [NPM[name] for name in names if name in NPM]:
        commands.append(
            f"with npm on PATH, scripts/test --all installs {' '.join(packages)}"
        )
    return commands
