"""The table of a tenant: its packs by day, its columns, and its snapshots. Pure."""

import hashlib
from collections import Counter
from collections.abc import Iterable, Mapping
from enum import Enum

from msgspec import Struct

from loki_py.chunks.pack.schema import REST, SERVICE, metadata_id_of
from loki_py.model.rollups import ROLLUP_NAMES

TABLE = "logs"

FIXED_COLUMNS = ("timestamp", "nanos", SERVICE, "labels", "line", REST)

RESERVED_COLUMNS = (
    "_file", "_pos", "_deleted", "_spec_id", "_partition",
    "_row_id", "_last_updated_sequence_number",
    "_change_type", "_change_ordinal", "_commit_snapshot_id",
)  # fmt: skip
"""The columns that Iceberg adds to scans; Spark fails on a table that has one too."""

METADATA_COLUMNS_MAX = 1_000
"""Maximum number of structured metadata names that get their own table column."""

PROPERTIES = {
    # Keeps engines from expiring snapshots or removing files.
    "gc.enabled": "false",
    # Spark's vectorized reader in Iceberg 1.9 refuses the delta encoding of timestamps.
    "read.parquet.vectorization.enabled": "false",
}
"""The properties that every table has."""


class DataFile(Struct, frozen=True):
    """A pack of the table.

    Attributes:
        oldest_ns, newest_ns: bounds of its entries, both included.
        services: the lowest and the highest service name; None if unknown.
        layout: the index of the pack's layout in `TableDay.layouts`.
    """

    key: str
    size_bytes: int
    footer_bytes: int
    rows: int
    oldest_ns: int
    newest_ns: int
    services: tuple[str, str] | None
    layout: int


class PackLayout(Struct, frozen=True):
    """The optional columns of a pack.

    Attributes:
        metadata: maps structured metadata names to their columns in the pack.
        has_rest: whether the pack has a map column for all other metadata names.
    """

    metadata: dict[str, str]
    has_rest: bool


class TableDay(Struct, frozen=True):
    """The table's contents for one UTC day.

    Attributes:
        inputs: the digest of the live packs that `files` were chosen from.
        missing_ns: the timestamp of the oldest omitted entry; None if there is none.
        outdated: the packs that were left out because of their format.
        is_final: False if a pack could not be read, so the day is retried.
    """

    inputs: str
    files: tuple[DataFile, ...] = ()
    layouts: tuple[PackLayout, ...] = ()
    missing_ns: int | None = None
    outdated: tuple[str, ...] = ()
    is_final: bool = True


class LakeTable(Struct, frozen=True):
    """One state of the table.

    Attributes:
        days: the contents of each day, keyed by yyyy-mm-dd.
        columns: the table's column for each metadata name.
        schema_id: incremented whenever `columns` changes.
        missing_ns: the timestamp of the oldest flushed entry that may be missing from
            the table; None if no entry is missing.
    """

    days: dict[str, TableDay] = {}
    columns: dict[str, str] = {}
    schema_id: int = 0
    missing_ns: int | None = None

    @property
    def files(self) -> list[DataFile]:
        return [file for day in self.days.values() for file in day.files]

    @property
    def outdated(self) -> frozenset[str]:
        return frozenset(key for day in self.days.values() for key in day.outdated)


class SnapshotPart(Enum):
    """The objects of a snapshot, in the order in which they are written."""

    MANIFEST = "manifest.avro"
    MANIFEST_LIST = "list.avro"
    STATE = "state.json"
    METADATA = "metadata.json"


class SnapshotState(Struct, frozen=True):
    """Our own record of a snapshot.

    Attributes:
        location: the object store's base URL, to which object keys are appended.
        complete_ns: entries before this time are in the table.
        properties: `PROPERTIES` when it was written, so that a release that changes
            them also replaces the snapshots of idle tenants.
    """

    table: LakeTable
    location: str
    sequence: int
    complete_ns: int
    properties: dict[str, str] = {}


def digest_of(texts: Iterable[str]) -> str:
    """Return an order-independent digest of the strings."""
    return hashlib.sha256("\n".join(sorted(texts)).encode()).hexdigest()[:32]


def columns_of(days: Iterable[TableDay], before: Mapping[str, str]) -> dict[str, str]:
    """Return the table's column for each metadata name.

    If there are too many names, those that are columns in the most packs are chosen.
    A column keeps its name as long as it exists. A new column's name gets `_` appended
    until it is unique and not reserved; case is ignored, because some engines ignore
    it. Metadata names that share a field id get no column, as readers could not tell
    their values apart.
    """
    packs = Counter[str]()
    for day in days:
        for layout, count in Counter(file.layout for file in day.files).items():
            packs.update(dict.fromkeys(day.layouts[layout].metadata, count))
    names = {*packs, *ROLLUP_NAMES}
    ids = Counter(map(metadata_id_of, names))
    wanted = sorted(
        (name for name in names if ids[metadata_id_of(name)] == 1),
        key=lambda name: (name not in before, name not in ROLLUP_NAMES, name),
    )
    ranked = sorted(wanted, key=lambda name: (name not in ROLLUP_NAMES, -packs[name]))
    chosen = set(ranked[:METADATA_COLUMNS_MAX])
    # Reserved names, which earlier releases published, must not displace other columns.
    wanted.sort(key=lambda name: before.get(name, name).lower() in RESERVED_COLUMNS)
    taken = {"", *FIXED_COLUMNS, *RESERVED_COLUMNS}
    columns = {}
    for name in filter(chosen.__contains__, wanted):
        column = before.get(name, name)
        while column.lower() in taken:
            column += "_"
        taken.add(column.lower())
        columns[name] = column
    return dict(sorted(columns.items()))
