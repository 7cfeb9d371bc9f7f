"""The launcher works, or gives advice that works, on systems other than Debian."""

import socket

import pytest

from launcher import install, ports
from launcher.programs import StartFailed


@pytest.mark.parametrize(
    ("manager", "advice"),
    [
        ("apt-get", "with: sudo apt-get install etcd-server memcached$"),
        ("dnf", "with: micromamba create .* etcd && sudo dnf install memcached$"),
        (
            "unknown",
            "conda-forge etcd  # and your system's package manager for memcached$",
        ),
    ],
)
def test_program_that_cannot_be_downloaded_gets_its_command(
    tmp_path, monkeypatch, manager, advice
):
    def fail(*_):
        raise OSError("no network")

    (tmp_path / manager).touch(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(install, "FOLDER", tmp_path)
    monkeypatch.setattr(install, "find", lambda name: name if name == "minio" else None)
    monkeypatch.setattr(install, "_run", fail)

    with pytest.raises(StartFailed, match=advice):
        install.install_missing()


def test_ports_are_found_without_proc_and_abstract_sockets(tmp_path, monkeypatch):
    class Portable(socket.socket):
        def bind(self, address):
            is_unix = self.family == socket.AF_UNIX
            super().bind("/no/such/folder" if is_unix else address)

    monkeypatch.setattr(ports, "_RANGE", tmp_path / "missing")
    monkeypatch.setattr(socket, "socket", Portable)

    assert ports.ephemeral_port_min() == 32_768
    assert ports.free_port() != ports.free_port()
