"""The store works and stays durable without Linux-only system calls, as on macOS."""

import errno
import fcntl
import os
import re
import resource
import socket
from pathlib import Path

import pytest
from e2e.harness import Api

from bench.support.server import Server
from loki_py.app.machine import raise_files_max
from loki_py.base.system import linux as system
from loki_py.base.system.mapped_file import MappedFile
from loki_py.errors import TruncatedData

FULL_SYNC = 51

WITHOUT_LINUX = """
import mmap, os, sys, zoneinfo
del os.fdatasync, os.posix_fadvise, mmap.MADV_DONTNEED
vars(os).pop("RWF_NOWAIT", None)
sys.modules.update(dict.fromkeys(["bz2", "lzma"]))
zoneinfo.reset_tzpath([])
from loki_py.base.system import linux as system
system.IS_LINUX = False
system._madvise = None
system._lines = lambda path: []
"""


@pytest.mark.parametrize("sync", [system.sync_data, system.sync_file])
@pytest.mark.parametrize(
    ("failure", "expected"),
    [(0, [FULL_SYNC]), (errno.ENOTSUP, [FULL_SYNC, "fsync"]), (errno.EIO, None)],
)
def test_drive_cache_is_flushed_with_fullfsync_where_available(
    monkeypatch, sync, failure, expected
):
    calls = []

    def control(_descriptor, command):
        calls.append(command)
        if failure:
            raise OSError(failure, os.strerror(failure))

    monkeypatch.setattr(fcntl, "F_FULLFSYNC", FULL_SYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", control)
    monkeypatch.setattr(os, "fsync", lambda _: calls.append("fsync"))

    if expected is None:
        with pytest.raises(OSError, match="Input/output"):
            sync(-1)
    else:
        sync(-1)
        assert calls == expected


def test_truncation_of_a_mapped_file_is_detected_on_other_systems_too(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(system, "IS_LINUX", False)
    path = tmp_path / "file"
    path.write_bytes(bytes(1 << 16))
    mapped = MappedFile(path)
    mapped.check(0, 1 << 16)

    os.truncate(path, 10)

    with pytest.raises(TruncatedData):
        mapped.check(0, 1 << 16)


@pytest.mark.parametrize("failure", [0, errno.EAGAIN, errno.ENOTSUP])
def test_is_cached_is_true_only_if_a_nonblocking_read_succeeds(monkeypatch, failure):
    def read(descriptor, buffers, offset, flags):
        assert (descriptor, offset, flags) == (3, 77, os.RWF_NOWAIT)
        if failure:
            raise OSError(failure, os.strerror(failure))
        return len(buffers[0])

    monkeypatch.setattr(os, "preadv", read)
    monkeypatch.setattr(os, "RWF_NOWAIT", 8, raising=False)

    assert system.is_cached(3, 77) == (not failure)


def test_unsent_bytes_are_limited_if_the_kernel_can_whatever_python_knows(monkeypatch):
    monkeypatch.delattr(socket, "TCP_NOTSENT_LOWAT", raising=False)
    assert system.options_to_limit_unsent(9) == [(socket.IPPROTO_TCP, 25, 9)]

    monkeypatch.setattr(system, "IS_LINUX", False)
    assert system.options_to_limit_unsent(9) == []

    monkeypatch.setattr(socket, "TCP_NOTSENT_LOWAT", 999, raising=False)
    assert system.options_to_limit_unsent(9) == []


def test_open_files_limit_falls_back_if_unlimited_is_rejected(monkeypatch):
    def set_limit(_kind, limits):
        if limits[0] == resource.RLIM_INFINITY:
            raise ValueError("current limit exceeds maximum limit")

    monkeypatch.setattr(resource, "getrlimit", lambda _: (256, resource.RLIM_INFINITY))
    monkeypatch.setattr(resource, "setrlimit", set_limit)

    assert raise_files_max() == 10_240


@pytest.mark.slow
def test_server_works_without_linux_only_calls(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(WITHOUT_LINUX)
    query = 'sum(count_over_time({a="b"} |= "x" [1h]))'
    with Server() as server:
        server.prefix = ("env", f"PYTHONPATH={tmp_path}")
        for count in range(3):
            server.start()
            with Api(server.port) as api:
                path = "/loki/api/v1/lines?label=a=b&timezone=Asia/Tokyo"
                assert api.request("POST", path, body=b"x").status == 204
                if count == 1:
                    api.flush()
                assert api.total(query) == count + 1
            server.kill()

        assert "sitecustomize" not in server.log.read_text()


def test_no_other_module_makes_linux_only_calls():
    calls = re.compile(
        r"os\.(f(data)?sync|posix_fadvise|setpriority|sched_|RWF_)|\.madvise|\"/?proc/"
        r"|socket\.(TCP_(?!NODELAY)|SO_(?!REUSEADDR|KEEPALIVE|RCVBUF|SNDBUF))"
    )
    package = Path(system.__file__).parents[2]

    found = [
        path.name for path in package.rglob("*.py") if calls.search(path.read_text())
    ]

    assert sorted(found) == ["linux.py", "resources.py", "shared_memory.py"]
