"""Decode bytes as `import files` does, into rows that tests can compare."""

import io
from datetime import UTC, datetime

from fakes.entry_batches import rows_of

from loki_py.config.units import unix_ns_of
from loki_py.importing.files import batches_of
from loki_py.importing.options import FileOptions, Notes
from loki_py.importing.sources import Source

MODIFIED_NS = unix_ns_of(datetime(2024, 3, 10, tzinfo=UTC))


def ns(text, nanos=0):
    """Convert an ISO timestamp in UTC to Unix nanoseconds, and add `nanos`."""
    return unix_ns_of(datetime.fromisoformat(text).replace(tzinfo=UTC)) + nanos


def decoded(data, *, name="/logs/app.log", notes=None, **options):
    """Return (labels, time, line, metadata) of each entry, in the order decoded."""
    data = data.encode() if isinstance(data, str) else data
    source = Source(name, len(data), MODIFIED_NS, lambda: io.BytesIO(data))
    batches = batches_of(source, FileOptions(**options), notes or Notes())
    return [
        (labels, time, line, metadata | rest)
        for batch in batches
        for labels, time, line, metadata, rest in rows_of(batch)
    ]


def timed(data, **options):
    return [(time, line) for _, time, line, _ in decoded(data, **options)]


def levels(data, **options):
    return [row[3].get("detected_level") for row in decoded(data, **options)]
