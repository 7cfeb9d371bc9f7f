"""Find and read the snapshots of a tenant's table (docs/formats/lake.md).

A snapshot is four objects `<tenant>/lake/metadata/<name>.<part>`. The metadata object
is written last and commits the snapshot. The committed snapshot with the highest name
is the current snapshot.

Blocking.
"""

import re
from collections.abc import Mapping, Sequence

import msgspec

from loki_py.base.encoding.typed_json import decoder_of
from loki_py.base.encoding.ulid import created_ns_of
from loki_py.errors import ObjectNotFound
from loki_py.lake.table import SnapshotPart, SnapshotState
from loki_py.model.object_keys import prefix_of
from loki_py.storage.abc import ObjectStore

TRIES_MAX = 3
"""Maximum read attempts; an object can be removed between the listing and the read."""

_NAME = re.compile(r"\d{9}-[0-7][0-9A-HJKMNP-TV-Z]{25}")


def name_of(sequence: int, ulid: str) -> str:
    return f"{sequence:09}-{ulid}"


def sequence_of(name: str) -> int:
    return int(name.partition("-")[0])


def written_ns_of(name: str) -> int:
    return created_ns_of(name.partition("-")[2])


def key_of(tenant: str, name: str, part: SnapshotPart) -> str:
    return f"{prefix_of(tenant, 'lake')}metadata/{name}.{part.value}"


def snapshots_of(store: ObjectStore, tenant: str) -> dict[str, list[SnapshotPart]]:
    """Return which objects of each snapshot exist, oldest snapshot first."""
    prefix = prefix_of(tenant, "lake") + "metadata/"
    parts = {part.value: part for part in SnapshotPart}
    found: dict[str, list[SnapshotPart]] = {}
    for key in sorted(store.list(prefix)):
        name, _, suffix = key.removeprefix(prefix).partition(".")
        if suffix in parts and _NAME.fullmatch(name):
            found.setdefault(name, []).append(parts[suffix])
    return found


def committed(snapshots: Mapping[str, Sequence[SnapshotPart]]) -> list[str]:
    return [name for name, parts in snapshots.items() if SnapshotPart.METADATA in parts]


def read_current(
    store: ObjectStore, tenant: str, part: SnapshotPart
) -> tuple[str, bytes] | None:
    """Return the current snapshot's name and the bytes of `part`; None if absent."""
    for _ in range(TRIES_MAX):
        if not (names := committed(snapshots_of(store, tenant))):
            return None
        try:
            return names[-1], store.get(key_of(tenant, names[-1], part))
        except ObjectNotFound:
            continue
    return None


def current_state(store: ObjectStore, tenant: str) -> tuple[str, SnapshotState] | None:
    """Return the current snapshot; None if there is none, or it cannot be read."""
    found = read_current(store, tenant, SnapshotPart.STATE)
    try:
        return found and (found[0], decoder_of(SnapshotState).decode(found[1]))
    except msgspec.DecodeError:
        return None
