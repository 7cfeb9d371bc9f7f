"""An empty address is every address of both families."""

import errno
import socket

import pytest

from loki_py.base.system.listening import bound_socket, unmapped


def has_ipv6():
    try:
        bound_socket("::1", 0, backlog=1).close()
    except OSError:
        return False
    return True


@pytest.mark.skipif(not has_ipv6(), reason="this machine has no IPv6")
@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
def test_empty_address_accepts_either_family_and_knows_the_peer(host):
    with bound_socket("", 0, backlog=1) as listening:
        listening.settimeout(30)
        with socket.create_connection((host, listening.getsockname()[1])):
            accepted, peer = listening.accept()
            accepted.close()

    assert unmapped(peer[0]) == host


def test_empty_address_is_ipv4_on_a_machine_without_ipv6(monkeypatch):
    real = socket.socket

    def only_ipv4(family, kind):
        if family == socket.AF_INET6:
            raise OSError(errno.EAFNOSUPPORT, "not supported")
        return real(family, kind)

    monkeypatch.setattr(socket, "socket", only_ipv4)

    with bound_socket("", 0, backlog=None) as bound:
        assert bound.family == socket.AF_INET


def test_port_in_use_is_an_error_also_for_every_address():
    first = bound_socket("127.0.0.1", 0, backlog=1)

    with first, pytest.raises(OSError, match="in use"):
        bound_socket("", first.getsockname()[1], backlog=1)
