"""Decode bytes as `import files` does, into rows that tests can compare."""

import io
from datetime import UTC, datetime

import pyarrow as pa
from fakes.entry_batches import rows_of

from loki_py.base.encoding.rfc3339 import print_time, unix_ns_of
from loki_py.config.limits import Limits
from loki_py.distributor.enrich.levels import LevelDetector
from loki_py.importing.files import batches_of
from loki_py.importing.notes import Notes
from loki_py.importing.options import FileOptions
from loki_py.importing.sources import Source

MODIFIED_NS = unix_ns_of(datetime(2024, 3, 10, tzinfo=UTC))

_DETECTOR = LevelDetector(Limits().log_level_fields, json_depth_max=2, is_extended=True)


def ns(text, nanos=0):
    """Convert an ISO timestamp in UTC to Unix nanoseconds, and add `nanos`."""
    return unix_ns_of(datetime.fromisoformat(text).replace(tzinfo=UTC)) + nanos


def decoded(
    data, *, name="/logs/app.log", notes=None, modified_ns=MODIFIED_NS, **options
):
    """Return (labels, time, line, metadata) of each entry, in the order decoded.

    Also checks that the notes account for every line, even if decoding raises.
    """
    data, notes = data.encode() if isinstance(data, str) else data, notes or Notes()
    source = Source(name, len(data), modified_ns, lambda: io.BytesIO(data))
    try:
        found = [
            (labels, time, line, metadata | rest)
            for batch in batches_of(source, FileOptions(**options), notes)
            for labels, time, line, metadata, rest in rows_of(batch)
        ]
    finally:
        assert notes.lines.undecided == 0, notes.lines
    assert notes.lines.entries == len(found)
    return found


def timed(data, **options):
    return [(time, line) for _, time, line, _ in decoded(data, **options)]


def seconds(data, **options):
    """Return the time of each entry in UTC, as ISO text without a fraction."""
    return [print_time(time)[:19] for time, _ in timed(data, **options)]


def messages(data, **options):
    """Return the warnings and problems, as one text."""
    notes = Notes()
    decoded(data, notes=notes, **options)
    return "\n".join(notes.messages.values())


def level_of(line, metadata):
    """Return the level that a store with default limits gives an imported entry."""
    [level] = _DETECTOR.levels_of(pa.array([line], pa.large_string()))
    return metadata.get("detected_level", level.as_py())


def levels(data, **options):
    return [level_of(*row[2:]) for row in decoded(data, **options)]
