"""Find and read the snapshots of a tenant's table (docs/formats/lake.md).

A snapshot is four objects `<tenant>/lake/<ulid>.<part>`. The metadata is written last
and commits it; the committed snapshot with the highest ULID is the current one.

Blocking.
"""

import re
from collections.abc import Mapping, Sequence
from enum import Enum

import msgspec

from loki_py.errors import ObjectNotFound
from loki_py.lake.table import Table
from loki_py.model.object_keys import prefix_of
from loki_py.storage.abc import ObjectStore

TRIES_MAX = 3
"""A snapshot can be removed between the listing and the read."""

_ULID = re.compile(r"[0-7][0-9A-HJKMNP-TV-Z]{25}")


class Part(Enum):
    """The objects of a snapshot, in the order in which they are written."""

    MANIFEST = "manifest.avro"
    MANIFEST_LIST = "list.avro"
    STATE = "state.json"
    METADATA = "metadata.json"


class State(msgspec.Struct, frozen=True):
    """Our own record of a snapshot.

    Attributes:
        location: the URL that keys are appended to.
        complete_ns: entries before this time are in the table.
    """

    table: Table
    location: str
    sequence: int
    complete_ns: int


def key_of(tenant: str, ulid: str, part: Part) -> str:
    return f"{prefix_of(tenant, 'lake')}{ulid}.{part.value}"


def snapshots_of(store: ObjectStore, tenant: str) -> dict[str, list[Part]]:
    """Return the parts that exist of each snapshot, oldest snapshot first."""
    prefix, parts = prefix_of(tenant, "lake"), {part.value: part for part in Part}
    found: dict[str, list[Part]] = {}
    for key in store.list(prefix):
        ulid, _, suffix = key.removeprefix(prefix).partition(".")
        if suffix in parts and _ULID.fullmatch(ulid):
            found.setdefault(ulid, []).append(parts[suffix])
    return found


def committed(snapshots: Mapping[str, Sequence[Part]]) -> list[str]:
    return [ulid for ulid, parts in snapshots.items() if Part.METADATA in parts]


def read_current(
    store: ObjectStore, tenant: str, part: Part
) -> tuple[str, bytes] | None:
    """Return the ULID of the current snapshot and one of its parts, if there is one."""
    for _ in range(TRIES_MAX):
        if not (ulids := committed(snapshots_of(store, tenant))):
            return None
        try:
            return ulids[-1], store.get(key_of(tenant, ulids[-1], part))
        except ObjectNotFound:
            continue
    return None


def current_state(store: ObjectStore, tenant: str) -> tuple[str, State] | None:
    """Return the current snapshot; None if there is none, or it cannot be read."""
    found = read_current(store, tenant, Part.STATE)
    try:
        return found and (found[0], msgspec.json.decode(found[1], type=State))
    except msgspec.DecodeError:
        return None
