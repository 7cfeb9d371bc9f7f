"""What the container image tells the program, and the address of its health check.

Every command imports this module, so it imports only what every platform has.
"""

import os
from pathlib import Path

from loki_py.base.system.resources import mount_namespace

VARIABLE = "LOKI_PY_IMAGE_FOLDERS"

READY = b"ready"
"""What the health socket sends if the server is ready; any other text says why not."""


def image_folders() -> list[Path]:
    """Return the image's data directory, then its former ones; none outside of it."""
    return [Path(name) for name in os.environ.get(VARIABLE, "").split(":") if name]


def health_address() -> str:
    """Return the address of this container's health socket. Raises: OSError.

    An abstract Unix socket needs no writable folder. Containers that share a network
    also share such names, so the name has the number of our mount namespace.
    """
    return f"\0loki-py-health-{mount_namespace()}"
