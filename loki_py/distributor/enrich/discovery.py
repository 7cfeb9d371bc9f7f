"""Adds the level of each entry to its structured metadata."""

from collections.abc import Callable, Sequence
from operator import attrgetter

import pyarrow as pa
import pyarrow.compute as pc

from loki_py.config.limits import Limits
from loki_py.distributor.enrich.level_words import (
    level_of_severity_number,
)
from loki_py.distributor.enrich.levels import detector_of
from loki_py.distributor.streams import SEVERITY_NUMBER, ResolvedStream
from loki_py.model.batch import EntryBatch, with_names_as_columns
from loki_py.model.levels import DETECTED_LEVEL

type Strings = pa.LargeStringArray


def with_levels(
    batch: EntryBatch, streams: Sequence[ResolvedStream], limits: Limits
) -> EntryBatch:
    """Return the batch with `detected_level` for every entry."""
    if not len(batch):
        return batch
    sources = DETECTED_LEVEL, *limits.log_level_fields, SEVERITY_NUMBER
    batch = with_names_as_columns(batch, sources)
    known = _known(batch, streams, limits)
    found = detector_of(limits).levels_of(batch.line, known)
    return batch.with_metadata(DETECTED_LEVEL, found)


def _known(
    batch: EntryBatch, streams: Sequence[ResolvedStream], limits: Limits
) -> Strings | None:
    """Return the levels known without reading the line; None if there are none.

    An entry's level comes from the first of these sources that has one:
    `detected_level`, the labels, the metadata, the severity number.
    """
    metadata = batch.metadata
    sources = []
    if DETECTED_LEVEL in metadata:
        sources.append(metadata[DETECTED_LEVEL])
    if any(map(attrgetter("level"), streams)):
        sources.append(_of_streams([s.level for s in streams], batch))
    sources += [metadata[name] for name in limits.log_level_fields if name in metadata]
    if SEVERITY_NUMBER in metadata:
        sources.append(_mapped(metadata[SEVERITY_NUMBER], level_of_severity_number))
    if any(map(attrgetter("severity"), streams)):
        sources.append(_of_streams([s.severity for s in streams], batch))
    if not sources:
        return None
    return sources[0] if len(sources) == 1 else pc.coalesce(*sources)


def _of_streams(levels: Sequence[str | None], batch: EntryBatch) -> Strings:
    return pa.array(levels, pa.large_string()).take(pa.array(batch.stream))


def _mapped(values: Strings, change: Callable[[str], str]) -> Strings:
    """Apply `change` to the values, once per distinct value."""
    encoded = values.dictionary_encode()
    distinct = [change(value) for value in encoded.dictionary.to_pylist()]
    return pa.array(distinct, pa.large_string()).take(encoded.indices)
