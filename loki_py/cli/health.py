"""`loki-py health`: ask a server whether it is ready, for containers without curl."""

import socket
from contextlib import suppress
from typing import Annotated

import typer

from loki_py.base.system.image import READY, health_address, image_folders
from loki_py.cli.terminal import say

READY_URL = "http://localhost:3100/ready"
TIMEOUT_S = 5.0
REASON_BYTES_MAX = 500

Url = Annotated[
    str | None,
    typer.Option(
        help=f"The server's /ready. Default: {READY_URL}, or in the image the "
        "container's own server."
    ),
]


def health(*, url: Url = None) -> None:
    """Exit with 0 if the server is ready, else with 1. Loki's -health works too."""
    if reason := _local_reason() if url is None else _reason_at(url):
        say(f"loki-py: not ready: {reason}")
        raise typer.Exit(1)
    print("ready")


def _local_reason() -> str:
    if image_folders():
        # Without a socket, the server may be in another container of the same pod.
        with suppress(ConnectionRefusedError), socket.socket(socket.AF_UNIX) as server:
            server.settimeout(TIMEOUT_S)
            server.connect(health_address())
            if (response := server.recv(REASON_BYTES_MAX)) == READY:
                return ""
            return response.decode(errors="replace").strip() or "no response"
    return _reason_at(READY_URL)


def _reason_at(url: str) -> str:
    import urllib3  # noqa: PLC0415  # quick start

    try:
        response = urllib3.request(
            "GET", url, timeout=TIMEOUT_S, retries=False, preload_content=False
        )
        reason = response.read(REASON_BYTES_MAX).decode(errors="replace").strip()
    except urllib3.exceptions.HTTPError as error:
        return str(error) or "no response"
    return "" if response.status == 200 else f"status {response.status}: {reason}"
