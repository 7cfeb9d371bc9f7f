"""The id of a single-process installation; a cluster's id is in `ring.identity`."""

from contextlib import suppress
from pathlib import Path

from loki_py.base.runtime.logs import logger_of
from loki_py.base.system.durable_files import write_durably
from loki_py.ring.identity import id_of

NAME = "installation"
"""The name of the id file in the data directory."""

log = logger_of("compactor")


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
