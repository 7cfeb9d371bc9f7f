"""Machine resources: memory for heads, local file systems and open files."""

import resource

import pytest

from loki_py.app.machine import (
    is_local_folder,
    memory_bytes,
    raise_files_max,
    with_bounded_heads,
    with_bounded_pushes,
)
from loki_py.config.loader import parse_config
from loki_py.config.schema import IngesterConfig

MIB = 1 << 20
GIB = 1 << 30


@pytest.mark.parametrize(
    ("head", "ceiling", "memory", "expected"),
    [
        pytest.param(32 * MIB, 0, 8 * GIB, 32 * MIB, id="much memory"),
        pytest.param(32 * MIB, 0, 240 * MIB, 20 * MIB, id="little memory"),
        pytest.param(32 * MIB, 30 * MIB, 8 * GIB, 10 * MIB, id="a low ceiling"),
        pytest.param(32 * MIB, 96 * MIB, 1 * MIB, 32 * MIB, id="a ceiling wins"),
        pytest.param(8 * GIB, 0, 12 * GIB, 1 * GIB, id="large heads"),
        pytest.param(32 * MIB, 1, 8 * GIB, 1, id="no room at all"),
    ],
)
def test_head_size_is_capped_at_a_third_of_the_memory_limit(
    head, ceiling, memory, expected
):
    """Memory must hold three generations: the open one and two waiting to be cut."""
    config = IngesterConfig(head_bytes_max=head, memory_bytes_max=ceiling)

    assert with_bounded_heads(config, memory).head_bytes_max == expected


def test_detected_memory_is_plausible():
    assert memory_bytes() > 64 * MIB


@pytest.mark.parametrize(
    ("cgroup", "files", "expected"),
    [
        pytest.param(
            "0::/logs.slice/store.service",
            {"logs.slice/memory.max": 64, "logs.slice/store.service/memory.max": 96},
            64,
            id="the slice has less",
        ),
        pytest.param(
            "0::/logs.slice/store.service",
            {"logs.slice/memory.max": "max", "logs.slice/store.service/memory.max": 96},
            96,
            id="MemoryMax of a service",
        ),
        pytest.param("0::/", {"memory.max": 80}, 80, id="a container"),
        pytest.param(
            "0::/host/name/of/it",
            {"memory.max": 80},
            80,
            id="a container by another name",
        ),
        pytest.param(
            "5:cpu:/\n4:memory:/a/b",
            {
                "memory/a/memory.limit_in_bytes": 70,
                "memory/a/b/memory.limit_in_bytes": 90,
            },
            70,
            id="version 1",
        ),
    ],
)
def test_smallest_enclosing_cgroup_limit_applies(tmp_path, cgroup, files, expected):
    (tmp_path / "proc/self").mkdir(parents=True)
    (tmp_path / "proc/self/cgroup").write_text(cgroup + "\n")
    for name, mib in files.items():
        file = tmp_path / "sys/fs/cgroup" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"{mib if mib == 'max' else mib * MIB}\n")

    assert memory_bytes(tmp_path) == expected * MIB


def test_folder_on_a_network_filesystem_is_not_local(tmp_path):
    """The innermost mount decides; an unknown file system counts as shared."""
    mounts = [
        ("/", "ext4"),
        ("/srv", "nfs4"),
        ("/srv/a b/own", "xfs"),
        ("/odd", "fuse.x"),
    ]
    (tmp_path / "proc/self").mkdir(parents=True)
    lines = [
        f"1 0 0:1 / {point} rw shared:1 - {kind} x rw".replace("a b", r"a\040b")
        for point, kind in mounts
    ]
    (tmp_path / "proc/self/mountinfo").write_text("\n".join(lines))

    def is_local(folder):
        return is_local_folder(folder, tmp_path)

    assert is_local("/data/chunks")
    assert is_local("/srv/a b/own/chunks")
    assert not is_local("/srv/chunks")
    assert not is_local("/odd/chunks")
    assert not is_local_folder("/data", tmp_path / "no-proc")


def test_open_files_limit_is_raised_to_the_hard_limit():
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (before[0] // 2, before[1]))

    granted = raise_files_max()

    assert resource.getrlimit(resource.RLIMIT_NOFILE) == (granted, before[1])
    assert granted == before[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, before)


@pytest.mark.parametrize(
    ("memory_mib", "given", "wanted_mib"),
    [
        (1_000, "{}", (100, 250)),
        (4_000, "{}", (256, 512)),
        (1_000, "{max_decompressed_size: 256MB}", (256, 250)),
    ],
)
def test_only_default_limits_on_pushes_shrink_with_memory(
    memory_mib, given, wanted_mib
):
    config = parse_config(f"distributor: {given}").distributor

    bounded = with_bounded_pushes(config, memory_mib << 20)

    assert (
        bounded.decoded_bytes_max >> 20,
        bounded.inflight_bytes_max >> 20,
    ) == wanted_mib
