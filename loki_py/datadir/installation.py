"""The ids of an instance, and of a single-process installation.

A cluster's id is in `ring.identity`.
"""

import re
import socket
from contextlib import suppress
from pathlib import Path

from loki_py.base.runtime.logs import logger_of
from loki_py.base.system.durable_files import write_durably
from loki_py.ring.identity import id_of

NAME = "installation"
"""The name of the id file in the data directory."""

_NOT_IN_IDS = re.compile(r"[^a-z0-9-]+")

log = logger_of("compactor")


def stored_id(directory: Path) -> str:
    """Return the id that a single process has stored here, or "". Blocking."""
    with suppress(FileNotFoundError, NotADirectoryError, PermissionError):
        return id_of((directory / NAME).read_bytes()) or ""
    return ""


def id_in_directory(directory: Path, new_id: str) -> str:
    """Return the stored id; if there is none, store and return `new_id`. Blocking."""
    path = directory / NAME
    with suppress(FileNotFoundError):
        if stored := id_of(path.read_bytes()):
            return stored
    try:
        write_durably(path, [f"{new_id}\n".encode()])
    except OSError as error:  # a full disk must not stop the deletion that frees it
        log.warning("id not stored", path=str(path), reason=str(error))
    return new_id


def instance_id_of(configured: str) -> str:
    """Return the configured id, or one made from the name of the machine."""
    name = configured or socket.gethostname()
    return _NOT_IN_IDS.sub("-", name.lower()).strip("-") or "ingester"
