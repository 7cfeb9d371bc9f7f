"""Thread pools follow the CPU quota and the affinity, not the cores of the host."""

import os
import re
from pathlib import Path

import pytest

import loki_py
from loki_py.base.system.resources import usable_cores

QUOTA, PERIOD = "cpu.cfs_quota_us", "cpu.cfs_period_us"


@pytest.mark.parametrize(
    ("cgroup", "files", "expected"),
    [
        pytest.param("", {}, 16, id="no cgroups: the affinity"),
        pytest.param("0::/", {"cpu.max": "max 100000"}, 16, id="no quota"),
        pytest.param("0::/", {"cpu.max": "4000000 100000"}, 16, id="a large quota"),
        pytest.param("0::/", {"cpu.max": "250000 100000"}, 3, id="rounded up"),
        pytest.param("0::/host/it", {"cpu.max": "1000 100000"}, 1, id="a small quota"),
        pytest.param(
            "0::/a/b",
            {"a/cpu.max": "100000 50000", "a/b/cpu.max": "800000 100000"},
            2,
            id="the parent has less",
        ),
        pytest.param(
            "3:cpuset:/x\n2:cpu,cpuacct:/a\n0::/",
            {f"cpu,cpuacct/a/{QUOTA}": "400000", f"cpu,cpuacct/a/{PERIOD}": "100000"},
            4,
            id="version 1",
        ),
        pytest.param(
            "2:cpuacct,cpu:/host/it",
            {f"cpu/{QUOTA}": "200000", f"cpu/{PERIOD}": "100000"},
            2,
            id="version 1 in a container",
        ),
        pytest.param(
            "1:cpu:/",
            {f"cpu/{QUOTA}": "-1", f"cpu/{PERIOD}": "100000"},
            16,
            id="version 1 without a quota",
        ),
    ],
)
def test_smallest_limit_on_cores_applies(
    tmp_path, monkeypatch, cgroup, files, expected
):
    monkeypatch.setattr(os, "cpu_count", lambda: 64)
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: range(16), raising=False)
    (tmp_path / "proc/self").mkdir(parents=True)
    (tmp_path / "proc/self/cgroup").write_text(cgroup)
    for name, text in files.items():
        file = tmp_path / "sys/fs/cgroup" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text + "\n")

    assert usable_cores(tmp_path) == expected


def test_no_other_module_counts_cores():
    counting = re.compile(r"cpu_count|sched_getaffinity|PoolExecutor\((\)|None)")
    sources = Path(loki_py.__file__).parent.rglob("*.py")

    assert [p.name for p in sources if counting.search(p.read_text())] == [
        "resources.py"
    ]
