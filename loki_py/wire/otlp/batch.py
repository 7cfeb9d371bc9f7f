"""Turn columns of OpenTelemetry log records into entries.

If a metadata name occurs several times, the first of these wins: the instrumentation
scope, the resource, the record's own field, the record's last attribute of that name.
Another value is kept under a longer name; see `add_column`.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.base.encoding.expansion import LABEL_SET_BYTES, Expansion
from loki_py.config.otlp import OtlpAction, OtlpRules
from loki_py.model.batch import (
    METADATA_COLUMNS_MAX,
    EntryBatch,
    Rows,
    StreamIndex,
    Timestamps,
    add_column,
    within_columns_max,
)
from loki_py.model.joined_batch import JoinedBatch, check_distinct_names
from loki_py.model.labels import LabelSet, normalized_name
from loki_py.scan.scopes import Flags
from loki_py.wire.metadata import metadata_columns
from loki_py.wire.otlp.values import flattened, prefix_bytes_of

type Strings = pa.LargeStringArray
type Pairs = tuple[tuple[str, str], ...]

SEVERITY_TEXT = "severity_text"
_SCOPE_FIELDS = ("scope_name", "scope_version", "scope_dropped_attributes_count")
_TEXT = pa.large_string()
_OFFSET_BYTES, _EMPTY_COLUMN_BYTES = 8, 256
_SORTED_COPIES = 4
"""How many copies of a name or value exist while pairs are sorted into columns."""


@dataclass(frozen=True, slots=True)
class OtlpResource:
    """The labels and structured metadata that all records of a resource get."""

    labels: LabelSet
    metadata: Pairs


@dataclass(frozen=True, slots=True)
class Attributes:
    """Attributes of records; three columns of equal length, in record order.

    Attributes:
        maps: the map-valued attributes, keyed by their position in the columns;
            `values` has no string at those positions.
    """

    rows: Rows
    names: Strings
    values: Strings
    maps: Mapping[int, Any]

    def pairs(
        self, expansion: Expansion, chosen: Flags | None = None
    ) -> tuple[Rows, Strings, Strings]:
        """Return rows, names and values of the chosen attributes; flatten maps."""
        if chosen is None and not self.maps:
            return self.rows, self.names, self.values
        is_taken = (
            np.ones(len(self.rows), np.bool_) if chosen is None else chosen.copy()
        )
        maps = {
            at: (self.names[at].as_py(), value)
            for at, value in self.maps.items()
            if is_taken[at]
        }
        _add_prefixes(maps.values(), expansion)
        inner = [(self.rows[at], *pair) for at in maps for pair in flattened(*maps[at])]
        is_taken[list(self.maps)] = False
        rows = np.append(self.rows[is_taken], np.array([i[0] for i in inner], np.int64))
        names = self.names.filter(is_taken), pa.array([i[1] for i in inner], _TEXT)
        values = self.values.filter(is_taken), pa.array([i[2] for i in inner], _TEXT)
        order = np.argsort(rows, kind="stable")
        texts = [pa.concat_arrays(parts).take(order) for parts in (names, values)]
        return rows[order], texts[0], texts[1]


@dataclass(frozen=True, slots=True)
class OtlpScope:
    """The log records of one instrumentation scope, in the decoder's representation.

    Attributes:
        resource: position among the resources of the request.
    """

    resource: int
    metadata: Pairs
    records: Sequence[Any]


@dataclass(frozen=True, slots=True)
class Records:
    """The n log records of one or more requests, scope after scope.

    Attributes:
        time_ns, observed_ns: int64[n]; 0 if not set.
        numbers: numeric fields by the name they are stored under; 0 if not set.
        texts: the other fields; null if not set, None if no record has the field.
        row_edges, resource_edges: the offset at which each request's rows or resources
            begin, followed by the total count.
    """

    resources: Sequence[OtlpResource]
    scopes: Sequence[OtlpScope]
    time_ns: Timestamps
    observed_ns: Timestamps
    body: Strings
    numbers: Mapping[str, Rows]
    texts: Mapping[str, Strings | None]
    attributes: Attributes
    row_edges: Sequence[int]
    resource_edges: Sequence[int]


def resource_of(
    attributes: Iterable[tuple[str, Any]], rules: OtlpRules, expansion: Expansion
) -> OtlpResource:
    expansion.reserve(LABEL_SET_BYTES)
    labels: dict[str, str] = {}
    metadata: list[tuple[str, str]] = []
    for name, value in attributes:
        action = rules.of_resource(name)
        if isinstance(value, dict) and action is not OtlpAction.DROP:
            _add_prefixes([(name, value)], expansion)
        match action:
            case OtlpAction.LABEL:
                labels |= {
                    normalized_name(n): text for n, text in flattened(name, value)
                }
            case OtlpAction.METADATA:
                metadata += flattened(name, value)

    return OtlpResource(LabelSet.of(labels), tuple(metadata))


def scope_metadata_of(
    attributes: Iterable[tuple[str, Any]],
    fields: Iterable[Any],
    rules: OtlpRules,
    expansion: Expansion,
) -> Pairs:
    """Return the structured metadata of a scope; `fields` as in `_SCOPE_FIELDS`."""
    given = [(n, v) for n, v in attributes if rules.of_scope(n) is not OtlpAction.DROP]
    _add_prefixes(given, expansion)
    given += [pair for pair in zip(_SCOPE_FIELDS, fields, strict=True) if pair[1]]
    return tuple(flat for pair in given for flat in flattened(*pair))


def _add_prefixes(attributes: Iterable[tuple[str, Any]], expansion: Expansion) -> None:
    """Count what flattening the attributes repeats."""
    if size := sum(prefix_bytes_of(len(name), value) for name, value in attributes):
        expansion.add(size)
        expansion.reserve((_SORTED_COPIES - 1) * size)


def pushes_of(
    records: Records, rules: OtlpRules, expansion: Expansion, *, now_ns: Sequence[int]
) -> JoinedBatch:
    """Return the entries; a record without a timestamp gets its request's `now_ns`.

    Its position in the request is added to that, so equal records stay apart.

    Raises: NotJoinable; the errors of `expansion`.
    """
    timestamp_ns = np.where(records.time_ns, records.time_ns, records.observed_ns)
    if not timestamp_ns.all():
        edges = np.array(records.row_edges)
        received_ns = np.repeat(now_ns - edges[:-1], np.diff(edges)) + np.arange(
            edges[-1]
        )
        timestamp_ns = np.where(timestamp_ns, timestamp_ns, received_ns)
    labels, attributes, rest = _by_rules(
        records.attributes, rules, len(timestamp_ns), expansion
    )
    # The observed time is metadata only if it is not the entry's timestamp.
    observed_ns = np.where(records.time_ns, records.observed_ns, 0)
    fields = {name: _decimal(values) for name, values in records.numbers.items()}
    fields |= {**records.texts, "observed_timestamp": _decimal(observed_ns)}
    own = {name: values for name, values in fields.items() if values is not None}
    if rules.severity_text_as_label and SEVERITY_TEXT in own:
        field = own.pop(SEVERITY_TEXT)
        if SEVERITY_TEXT in labels:  # in rows without the field, use the attribute
            field = pc.coalesce(field, labels[SEVERITY_TEXT])
        labels = {**labels, SEVERITY_TEXT: field}
    scopes = records.scopes
    if len(now_ns) > 1:
        check_distinct_names(labels)
        # Check the names now, because each name becomes a column that spans the rows of
        # all joined requests.
        groups: list[OtlpResource | OtlpScope] = [*records.resources, *scopes]
        check_distinct_names({name for each in groups for name, _ in each.metadata})
    scope = np.repeat(np.arange(len(scopes)), [len(each.records) for each in scopes])
    resource = np.array([each.resource for each in scopes])[scope]
    _add_shared(records, len(attributes) + len(own), expansion)
    columns = dict(attributes)
    for name, values in (
        *own.items(),
        *_shared_columns(records.resources, resource),
        *_shared_columns(scopes, scope),
    ):
        add_column(columns, name, values, wins=True)
    streams, stream, stream_edges = _streams(records, resource, labels, expansion)
    batch = EntryBatch(streams, stream, timestamp_ns, records.body, columns, rest)
    return JoinedBatch(within_columns_max(batch), records.row_edges, stream_edges)


def _by_rules(
    attributes: Attributes, rules: OtlpRules, count: int, expansion: Expansion
) -> tuple[Mapping[str, Strings], Mapping[str, Strings], pa.MapArray | None]:
    """Return the label columns, the metadata columns, and the remaining metadata."""
    if not rules.log_attributes:
        return {}, *metadata_columns(*attributes.pairs(expansion), count=count)
    encoded = attributes.names.dictionary_encode()
    actions = [rules.of_log(name) for name in encoded.dictionary.to_pylist()]
    codes = encoded.indices.to_numpy()
    is_label = np.array([a is OtlpAction.LABEL for a in actions], np.bool_)[codes]
    is_kept = np.array([a is OtlpAction.METADATA for a in actions], np.bool_)[codes]
    pairs = attributes.pairs(expansion, is_label)
    labels, _ = metadata_columns(*pairs, count=count, columns_min=METADATA_COLUMNS_MAX)
    return labels, *metadata_columns(*attributes.pairs(expansion, is_kept), count=count)


def _decimal(numbers: Rows) -> Strings | None:
    """Return numbers as strings, with null for 0; None if all are 0."""
    if not numbers.any():
        return None
    return pa.array(numbers, mask=None if numbers.all() else numbers == 0).cast(_TEXT)


def _add_shared(records: Records, columns_count: int, expansion: Expansion) -> None:
    """Count the copies of resources' and scopes' metadata, one for each record."""
    rows_of: Counter[Pairs] = Counter()
    by_resource = [0] * len(records.resources)
    for scope in records.scopes:
        by_resource[scope.resource] += len(scope.records)
        rows_of[scope.metadata] += len(scope.records)
    for resource, rows in zip(records.resources, by_resource, strict=True):
        rows_of[resource.metadata] += rows
    size = sum(
        rows * len("".join(chain(*pairs)).encode()) for pairs, rows in rows_of.items()
    )
    expansion.add(size)
    # A name's column has an offset also in the rows that lack the name.
    names_count = len({name for pairs in rows_of for name, _ in pairs})
    offsets = names_count * (_EMPTY_COLUMN_BYTES + _OFFSET_BYTES * len(records.body))
    is_sorted = columns_count + names_count > METADATA_COLUMNS_MAX
    expansion.reserve((size + offsets) * (_SORTED_COPIES if is_sorted else 1) - size)


def _shared_columns(
    groups: Sequence[OtlpResource | OtlpScope], index: Rows
) -> Iterator[tuple[str, Strings]]:
    """Yield a column per metadata name, in which row i is from `groups[index[i]]`."""
    by_group = [dict(group.metadata) for group in groups]
    group_of_row = pa.array(index) if len(groups) > 1 else None
    for name in dict.fromkeys(name for metadata in by_group for name in metadata):
        values = [metadata.get(name) for metadata in by_group]
        if group_of_row is None:
            yield name, pa.repeat(pa.scalar(values[0], _TEXT), len(index))
        else:
            yield name, pa.array(values, _TEXT).take(group_of_row)


def _streams(
    records: Records,
    resource: Rows,
    labels: Mapping[str, Strings],
    expansion: Expansion,
) -> tuple[Sequence[LabelSet], StreamIndex, Sequence[int]]:
    """Return the label sets (resource plus record labels), and each row's set index.

    The third result has the offset of each request's first label set, followed by the
    total count.
    """
    if not labels:
        given = [each.labels for each in records.resources]
        return given, resource.astype(np.uint32), records.resource_edges
    encoded = {name: values.dictionary_encode() for name, values in labels.items()}
    codes = [e.indices.fill_null(-1).to_numpy() for e in encoded.values()]
    groups, stream = np.unique(
        np.stack([resource, *codes]), axis=1, return_inverse=True
    )
    expansion.reserve(LABEL_SET_BYTES * groups.shape[1])
    texts = [each.dictionary.to_pylist() for each in encoded.values()]
    names = [normalized_name(name) for name in encoded]
    streams = [
        LabelSet.of(
            records.resources[of_resource].labels.as_dict
            | {
                name: values[code]
                for name, values, code in zip(names, texts, chosen, strict=True)
                if code >= 0
            }
        )
        for of_resource, *chosen in groups.T.tolist()
    ]
    edges = groups[0].searchsorted(records.resource_edges).tolist()
    return streams, stream.ravel().astype(np.uint32), edges
