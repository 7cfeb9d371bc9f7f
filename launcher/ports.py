"""Reserve ports for the servers that tests and benchmarks start.

The kernel can assign a port of its ephemeral range to an outgoing connection at any
time, so such a port may be taken by the time a server binds it. This module hands out
ports below that range. A process reserves a port until it exits by binding an abstract
Unix socket named after the port. Only Linux has those; elsewhere, two processes rarely
choose the same port, because they begin at different ones.
"""

import errno
import itertools
import os
import socket
from collections.abc import Iterator
from pathlib import Path

PORT_MIN = 15_000
"""The lowest port to hand out; lower ports are well-known or often set by hand."""

USUAL_EPHEMERAL_PORT_MIN = 32_768
PORTS_TRIED_MAX = 10_000

_RANGE = Path("/proc/sys/net/ipv4/ip_local_port_range")


def free_port() -> int:
    """Return a port that is neither in use nor reserved, and reserve it."""
    for port in itertools.islice(_CANDIDATES, PORTS_TRIED_MAX):
        if _is_bindable(port) and _reserve(port):
            return port
    raise OSError(f"none of {PORTS_TRIED_MAX} ports is free")


def is_free(port: int) -> bool:
    """Whether no server listens on this port of loopback."""
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) != 0


def ephemeral_port_min() -> int:
    """Return the first port that the kernel gives to outgoing connections."""
    try:
        return int(_RANGE.read_text().split()[0])
    except OSError:
        return USUAL_EPHEMERAL_PORT_MIN


def _candidates() -> Iterator[int]:
    """Cycle through the ports, starting at an offset that depends on the pid."""
    ports = range(PORT_MIN, max(ephemeral_port_min(), PORT_MIN + 1_000))
    begin = os.getpid() * 97 % len(ports)
    return itertools.cycle([*ports[begin:], *ports[:begin]])


def _is_bindable(port: int) -> bool:
    """Whether the port can be bound on all addresses without SO_REUSEADDR."""
    with socket.socket() as listener:
        try:
            listener.bind(("", port))
        except OSError:
            return False
    return True


def _reserve(port: int) -> bool:
    """Reserve the port until this process ends; False if it is already reserved."""
    name = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    try:
        name.bind(f"\0loki-py-port-{port}")
    except OSError as error:
        name.close()
        return error.errno != errno.EADDRINUSE
    name.detach()
    return True


_CANDIDATES = _candidates()
