"""Store pattern counts in the object store, buffering them on the local disk.

Blocking; called on pool threads. Files never change, so recently read files are
cached, up to a limit. Damaged files are reported and never used.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from loki_py.base.encoding.parquet_check import (
    KEY_TENANT,
    KEY_WRITER,
    verify,
    with_check,
)
from loki_py.base.encoding.writer_options import PARQUET_OPTIONS
from loki_py.base.runtime.caches import CACHES
from loki_py.base.runtime.clock import new_ulid
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.lru import Lru
from loki_py.base.runtime.threads import ThreadPool
from loki_py.base.time_units import DAY_NS
from loki_py.errors import (
    CorruptData,
    LimitExceeded,
    ObjectNotFound,
    Undecodable,
    UnknownVersion,
)
from loki_py.model.matchers import Conditions
from loki_py.model.object_keys import pattern_day_prefix, pattern_key
from loki_py.model.pattern_rows import (
    NO_ROWS,
    SCHEMA,
    PatternRows,
    check_rows,
    compacted,
    selected_rows,
)
from loki_py.storage.abc import ObjectStore
from loki_py.storage.removal import Reason, remove_object

FORMAT_VERSION = 1
CHECK_MAGIC = b"lokipat1"
FILE_BYTES_MAX = 64 << 20
"""The maximum size of a pattern file; a larger object is treated as damaged."""

KEY_VERSION = b"loki_py.patterns.version"

ZSTD_LEVEL = 3
WHAT = "pattern file"
_TEXTS = ["stream", "level", "pattern"]


@dataclass(frozen=True, slots=True)
class PatternFile:
    tenant: str
    writer: str
    rows: PatternRows


def encode_pattern_file(file: PatternFile) -> bytes:
    """Return the bytes of a file: docs/formats/patterns.md, version 1.

    A file is always read whole, so one checksum is enough.
    """
    values = {
        KEY_VERSION: str(FORMAT_VERSION),
        KEY_TENANT: file.tenant,
        KEY_WRITER: file.writer,
    }
    sink = pa.BufferOutputStream()
    pq.write_table(
        file.rows.unify_dictionaries().replace_schema_metadata(values),
        sink,
        row_group_size=max(len(file.rows), 1),
        compression_level=ZSTD_LEVEL,
        use_dictionary=_TEXTS,
        column_encoding={"time": "DELTA_BINARY_PACKED"},
        dictionary_pagesize_limit=FILE_BYTES_MAX,
        store_schema=True,  # preserves key-value metadata and dictionary types
        **PARQUET_OPTIONS,
    )
    return with_check(sink.getvalue(), magic=CHECK_MAGIC, what=WHAT)


def decode_pattern_file(data: "pa.Buffer | bytes") -> PatternFile:
    """Decode a file after verifying its checksum.

    Raises:
        CorruptData: TruncatedData, BadMagic, BadChecksum, UnknownVersion.
    """
    buffer = pa.py_buffer(data)
    if len(buffer) > FILE_BYTES_MAX:
        raise CorruptData(f"{WHAT} is {len(buffer)} bytes; limit is {FILE_BYTES_MAX}")
    verify(buffer, magic=CHECK_MAGIC, what=WHAT)
    try:
        parquet = pq.ParquetFile(pa.BufferReader(buffer), read_dictionary=_TEXTS)
        values = parquet.schema_arrow.metadata or {}
        version = values.get(KEY_VERSION, b"none").decode()
        if version != str(FORMAT_VERSION):
            raise UnknownVersion(
                f"{WHAT} has version {version}; supported is {FORMAT_VERSION}"
            )
        rows = parquet.read(columns=SCHEMA.names, use_threads=False)
    except (pa.ArrowException, OSError) as error:
        raise Undecodable(f"{WHAT}: {error}") from error
    tenant, writer = values[KEY_TENANT].decode(), values[KEY_WRITER].decode()
    return PatternFile(tenant, writer, check_rows(rows.unify_dictionaries()))


DAYS_WRITTEN_MAX = 40
"""Counts are stored as one file per day. If they span more days than this, the counts
of the oldest days are dropped."""

DAYS_READ_MAX = 62
FILES_READ_MAX = 20_000
"""Maximum files that one query may read."""

CACHE_BYTES_MAX = 64 << 20
"""Memory for cached files."""

FILE_BYTES = 11 << 10
"""The memory overhead of a cached file, in addition to its rows."""

READ_THREADS = 4

_log = logger_of("patterns")


def files_of(
    tenant: str, writer: str, rows: PatternRows, *, now_ns: int
) -> list[tuple[str, PatternFile]]:
    """Split the rows into one file per day, and return each file with its key."""
    if not len(rows):
        return []
    days = rows["time"].cast(pa.int64()).to_numpy() // DAY_NS
    newest = np.unique(days)[-DAYS_WRITTEN_MAX:]
    files = []
    for day in newest.tolist():
        key = pattern_key(
            tenant, about_ns=day * DAY_NS, ulid=new_ulid(now_ns), writer=writer
        )
        of_day = compacted(rows.filter(pa.array(days == day)))
        files.append((key, PatternFile(tenant, writer, of_day)))
    return files


class PatternStore:
    """Reads and writes files of patterns; owns a pool of threads."""

    def __init__(self, store: ObjectStore) -> None:
        self._store = store
        self._pool = ThreadPool(READ_THREADS, "patterns")
        self._cache = Lru[PatternFile](
            CACHES.scaled(CACHE_BYTES_MAX), name="pattern_files"
        )

    def close(self) -> None:
        """End the threads; running reads are finished."""
        self._pool.shutdown(cancel_futures=True)

    def write(self, key: str, file: PatternFile) -> None:
        """Store a file; durable on return.

        Raises: OSError, Unavailable.
        """
        self._store.put(key, encode_pattern_file(file))

    def read(
        self,
        tenant: str,
        matchers: Conditions,
        *,
        start_ns: int,
        end_ns: int,
        skip: Collection[str] = (),
    ) -> tuple[Sequence[tuple[str, PatternRows]], tuple[str, ...]]:
        """Return matching rows in [start, end) by writer, and errors of damaged files.

        Args:
            skip: keys of files whose rows an ingester has returned.

        Raises: LimitExceeded if the range is too large; Unavailable.
        """
        keys = self._keys(tenant, start_ns, end_ns, frozenset(skip))
        found = list(self._pool.map(lambda key: self._file(key, tenant), keys))
        missing = tuple(each for each in found if isinstance(each, str))
        files = [each for each in found if isinstance(each, PatternFile)]
        select = partial(selected_rows, start_ns=start_ns, end_ns=end_ns)
        parts = [(file.writer, select(file.rows, matchers)) for file in files]
        return [part for part in parts if len(part[1])], missing

    def _keys(
        self, tenant: str, start_ns: int, end_ns: int, skip: frozenset[str]
    ) -> list[str]:
        first, last = max(start_ns, 0) // DAY_NS, (end_ns - 1) // DAY_NS
        if last - first >= DAYS_READ_MAX:
            raise LimitExceeded(
                f"patterns of {last - first + 1} days were requested; limit is "
                f"{DAYS_READ_MAX}",
                status=400,
            )
        prefixes = [
            pattern_day_prefix(tenant, about_ns=day * DAY_NS)
            for day in range(first, last + 1)
        ]
        listed = self._pool.map(lambda prefix: list(self._store.list(prefix)), prefixes)
        keys = [key for day in listed for key in day if key not in skip]
        if len(keys) > FILES_READ_MAX:
            raise LimitExceeded(
                f"patterns of that time are in {len(keys)} files; limit is "
                f"{FILES_READ_MAX}",
                status=400,
            )
        return keys

    def _file(self, key: str, tenant: str) -> PatternFile | str:
        """Return the file, or why it cannot be read."""
        if cached := self._cache.get(key):
            return cached
        try:
            file = decode_pattern_file(self._store.get(key))
        except ObjectNotFound:
            return PatternFile(tenant, "", NO_ROWS)  # deleted since it was listed
        except CorruptData as error:
            _log.error("a pattern file cannot be read", key=key, error=str(error))
            return f"{key}: {error}"
        if file.tenant != tenant:
            _log.error("a pattern file belongs to another tenant", key=key)
            return f"{key}: belongs to another tenant"
        self._cache.put(key, file, file.rows.nbytes + FILE_BYTES)
        return file


class UnstoredCounts:
    """Counts on the local disk that the object store does not have yet.

    The counts are recovered after a crash. The files and keys are the same as in the
    object store. Called on one thread at a time.

    Args:
        disk: a folder that only this process uses.
    """

    def __init__(self, disk: ObjectStore) -> None:
        self._disk = disk
        self._on_disk: set[str] = set()

    def read(self) -> dict[str, PatternFile]:
        """Return the counts that an earlier process left; damaged files are dropped.

        Raises: OSError, Unavailable.
        """
        found = {}
        for key in list(self._disk.list("")):
            try:
                found[key] = decode_pattern_file(self._disk.get(key))
            except UnknownVersion as error:
                _log.error("cannot read pattern counts", key=key, error=str(error))
            except CorruptData as error:
                _log.error("pattern counts are lost", key=key, error=str(error))
                remove_object(self._disk, key, Reason.FAILED_WRITE)
        self._on_disk = set(found)
        return found

    def keep(self, files: Mapping[str, PatternFile]) -> None:
        """Write these files and delete all others.

        After a crash between writing and deleting, some counts are duplicated.

        Raises: OSError, Unavailable.
        """
        for key in files.keys() - self._on_disk:
            self._disk.put(key, encode_pattern_file(files[key]))
            self._on_disk.add(key)
        for key in self._on_disk - files.keys():
            remove_object(self._disk, key, Reason.REPLACED, quiet=True)
            self._on_disk.discard(key)
