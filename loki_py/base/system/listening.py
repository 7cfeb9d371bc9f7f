"""Bind the sockets of listeners. An empty address is every address, IPv4 and IPv6."""

import errno
import socket

_NO_IPV6 = {errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL, errno.EPROTONOSUPPORT}
_MAPPED = "::ffff:"


def bound_socket(address: str, port: int, *, backlog: int | None) -> socket.socket:
    """Return a non-blocking socket: TCP that listens, or UDP if `backlog` is None.

    Raises: OSError.
    """
    if not address:
        try:
            return bound_socket("::", port, backlog=backlog)
        except OSError as error:
            if error.errno not in _NO_IPV6:
                raise
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    is_tcp = backlog is not None
    bound = socket.socket(family, socket.SOCK_STREAM if is_tcp else socket.SOCK_DGRAM)
    try:
        # With UDP, this option would let two processes share the port.
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, is_tcp)
        if family == socket.AF_INET6:
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        bound.bind((address.strip("[]"), port))
        if backlog is not None:
            bound.listen(backlog)
    except OSError:
        bound.close()
        raise
    bound.setblocking(False)
    return bound


def unmapped(host: str) -> str:
    """Return a peer's address, without the prefix that an IPv6 socket gives IPv4's."""
    return host.removeprefix(_MAPPED) if "." in host else host
