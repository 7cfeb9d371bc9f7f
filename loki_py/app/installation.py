"""The id of an installation: of one process's data directory, or of a cluster."""

import re
from contextlib import suppress
from pathlib import Path

from loki_py.ingester.blockstore import write_durably
from loki_py.kv.abc import KvStore, RevisionConflict
from loki_py.model.object_keys import ULID_PATTERN
from loki_py.runtime.logs import logger_of

NAME = "installation"
"""Of the file in the data directory, and of the key in etcd."""

log = logger_of("compactor")


def id_in_directory(directory: Path, new_id: str) -> str:
    """Return the stored id, or store the new one. Blocking."""
    path = directory / NAME
    with suppress(FileNotFoundError):
        if stored := _id_of(path.read_bytes()):
            return stored
    try:
        write_durably(path, [f"{new_id}\n".encode()])
    except OSError as error:  # a full disk must not stop the deletion that frees it
        log.warning("id not stored", path=str(path), reason=str(error))
    return new_id


async def id_in_cluster(kv: KvStore, prefix: str, new_id: str) -> str:
    """Return the stored id, or store the new one.

    Raises: Unavailable.
    """
    key = f"{prefix}{NAME}"
    for _ in range(2):  # if another compactor is first, the second read finds its id
        entry = (await kv.read(key)).entries.get(key)
        if entry and (stored := _id_of(entry.value)):
            return stored
        with suppress(RevisionConflict):
            await kv.write(
                {key: new_id.encode()}, expected={key: entry.revision if entry else 0}
            )
            break
    return new_id


def _id_of(data: bytes) -> str:
    text = data.decode(errors="replace").strip()
    return text if re.fullmatch(ULID_PATTERN, text) else ""
