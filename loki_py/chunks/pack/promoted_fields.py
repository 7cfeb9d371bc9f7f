"""Promoted fields: the fields of a service's lines that a pack also stores as columns.

The fields that people group and measure by are chosen first, by their names; then those
that are cheap to store. Lines that the parser rejects are copied into an extra column,
so that a query can still use the promoted fields for all other lines. Pure.
"""

import json
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import islice, pairwise

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.base.encoding import string_views as views
from loki_py.chunks.pack.schema import FIELD_COLUMNS, SERVICE, UNPARSED
from loki_py.model.batch import EntryBatch, bytes_of, total_bytes_of, value_bytes_of
from loki_py.scan.line_fields import FieldPath, LineParser, ParsedLines

FIELDS_SHARE = 0.05
"""The size limit of all promoted fields, as a share of the lines' compressed size.

The size of a field is estimated from the entropy of its values.
"""

UNPARSED_SHARE = 0.1
"""The maximum share of unparsable line bytes in a row group with promoted fields.

Unparsable lines have to be stored twice.
"""

DIFFERING_SHARE = 0.03
"""Expressions can read a field if at most this share of the lines has something else at
its path, such as an array. Those lines are stored twice as well."""

LINES_SHARE_MIN = 0.05
"""A field without a telling name is promoted only if this share of the lines has it."""

TELLING_WORDS = (
    "status code level severity lvl result outcome",
    "duration latency took elapsed ms millis micros seconds rt responsetime",
    "method route endpoint operation handler action event path uri",
    "bytes size length error err type kind",
)
"""Words in the names of fields that people group and measure by, in order of rank."""

CHOICES_MAX = 4
"""How often a pack chooses the fields of one service: at first, and whenever a new kind
of record brings a telling name."""

ROWS_MIN = 64
"""The minimum number of lines from which the fields to promote are chosen."""

NAMES_MAX = 256
"""The maximum number of a service's field names to consider, or list in the footer."""

_SAMPLE_BYTES = 64 << 10
_WORD = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])")
_RANKS = {w: rank for rank, words in enumerate(TELLING_WORDS) for w in words.split()}
_UNTELLING = len(TELLING_WORDS)


@dataclass(slots=True)
class _Layout:
    """The fields chosen for a service.

    Attributes:
        paths: the paths by which expressions can read some of the fields.
        considered: the telling names that this choice, or an earlier one, knew of.
        choices: how many layouts the service has had, including this one.
        seen: the field names that `parser` finds; None if there are too many.
        foreign: the field names that `logfmt` finds if `parser` is `json`, and vice
            versa; None if they are unknown or too many.
    """

    parser: str
    fields: Sequence[str]
    paths: Mapping[str, FieldPath]
    considered: frozenset[str]
    choices: int
    number: int | None = None
    seen: frozenset[str] | None = frozenset()
    foreign: frozenset[str] | None = frozenset()


class FieldPromoter:
    """Chooses and extracts the promoted fields of one pack, row group by row group.

    Args:
        parser: None to promote nothing.
    """

    def __init__(self, parser: LineParser | None) -> None:
        self._parser = parser
        self._current: dict[tuple[str, str, bool], _Layout] = {}
        self._layouts: list[_Layout] = []
        self._row_groups: list[int | None] = []

    def columns_of(self, parts: Sequence[EntryBatch]) -> dict[str, "pa.Array"]:
        """Return the next row group's promoted columns, keyed by column name."""
        self._row_groups.append(None)
        if self._parser is None:
            return {}
        lines = copies = views.joined([part.line for part in parts])
        if (parsed := self._parser(lines)) is None:
            return {}
        bytes_max = UNPARSED_SHARE * total_bytes_of(lines)
        is_mixed = bool(value_bytes_of(lines)[parsed.failed].sum() > bytes_max)
        if is_mixed and (copies := parsed.abridged()) is None:
            return {}
        service = parts[0].streams[parts[0].stream[0]].get(SERVICE)
        layout = self._layout_of((service, parsed.parser, is_mixed), lines, parsed)
        if layout is None:
            return {}
        is_unparsed = parsed.failed | parsed.differing(layout.paths)
        if value_bytes_of(copies)[is_unparsed].sum() > bytes_max:
            return {}
        if layout.number is None:
            layout.number = len(self._layouts)
            self._layouts.append(layout)
        self._row_groups[-1] = layout.number
        layout.seen = _union(layout.seen, parsed.counts)
        # The other parser would need the lines that are abridged.
        layout.foreign = None if is_mixed else _union(layout.foreign, parsed.foreign)
        values = map(parsed.column, layout.fields)
        rows = pa.array(np.arange(len(lines)), mask=~is_unparsed)
        return {
            **dict(zip(FIELD_COLUMNS, values, strict=False)),
            UNPARSED: copies.take(rows),
        }

    def _layout_of(
        self,
        key: tuple[str, str, bool],
        lines: "pa.LargeStringArray",
        parsed: ParsedLines,
    ) -> _Layout | None:
        """Return the service's layout; choose one if it has none, or for new names."""
        old = self._current.get(key)
        names = [*islice(parsed.counts, NAMES_MAX)]
        telling = frozenset(name for name in names if _rank_of(name) < _UNTELLING)
        if old and (telling <= old.considered or old.choices >= CHOICES_MAX):
            return old
        if len(lines) < ROWS_MIN:
            return old
        lines_min = LINES_SHARE_MIN * len(lines)
        names = [n for n in names if n in telling or parsed.counts[n] >= lines_min]
        fields = _chosen_fields(lines, parsed, {*names, *(old.fields if old else ())})
        if not fields:
            return old
        paths = {**(old.paths if old else {}), **_paths_of(fields, parsed)}
        self._current[key] = _Layout(
            parsed.parser,
            fields,
            {name: paths[name] for name in fields if name in paths},
            telling | old.considered if old else telling,
            old.choices + 1 if old else 1,
        )
        return self._current[key]

    def encode(self) -> str:
        """Return the JSON footer property that readers parse into `PromotedColumns`."""
        layouts = [
            {
                "parser": each.parser,
                "fields": each.fields,
                "others": _listed(each.seen and each.seen.difference(each.fields)),
                "foreign": _listed(each.foreign),
                "paths": each.paths,
            }
            for each in self._layouts
        ]
        return json.dumps({"layouts": layouts, "row_groups": self._row_groups})


def _listed(names: frozenset[str] | None) -> list[str] | None:
    return None if names is None else sorted(names)


def _union(
    names: frozenset[str] | None, more: Iterable[str] | None
) -> frozenset[str] | None:
    """Return the union; None if either input is None or it exceeds NAMES_MAX."""
    if names is None or more is None:
        return None
    names = names.union(more)
    return names if len(names) <= NAMES_MAX else None


@lru_cache(maxsize=4 * NAMES_MAX)
def _rank_of(name: str) -> int:
    """Return the best rank of a name's words, as in `http_status` or `tookMs`."""
    words = [word.lower() for word in _WORD.findall(name)]
    if words[-1:] == ["id"]:
        return _UNTELLING
    pairs = map("".join, pairwise(words))
    return min(
        (_RANKS.get(w, _UNTELLING) for w in (*words, *pairs)), default=_UNTELLING
    )


def _chosen_fields(
    lines: "pa.LargeStringArray", parsed: ParsedLines, names: Collection[str]
) -> list[str]:
    """Return those of the fields that are worth a column.

    Within a rank, fields that are cheap for each of their lines come first. Fields with
    a single value come last: they cost nothing, but are rarely grouped by.
    """
    if not names:
        return []
    text = bytes_of(lines)
    sample = text[:_SAMPLE_BYTES]
    ratio = len(pa.compress(sample, codec="zstd")) / len(sample)
    left_bytes = FIELDS_SHARE * ratio * len(text)
    costs = {name: _stored_bytes_of(parsed.column(name)) for name in names}

    def order(name: str) -> tuple[int, bool, float, str]:
        per_line = costs[name] / max(parsed.counts.get(name, 0), 1)
        return _rank_of(name), not costs[name], per_line, name

    chosen: list[str] = []
    for name in sorted(names, key=order):
        if costs[name] <= left_bytes and len(chosen) < len(FIELD_COLUMNS):
            left_bytes -= costs[name]
            chosen.append(name)
    return chosen


def _paths_of(fields: Sequence[str], parsed: ParsedLines) -> dict[str, FieldPath]:
    """Return the paths that lead to the fields in nearly all lines."""
    paths = {name: path for name in fields if (path := parsed.path_of(name))}
    return {
        name: path
        for name, path in paths.items()
        if (parsed.differing({name: path}) & ~parsed.failed).mean() <= DIFFERING_SHARE
    }


def _stored_bytes_of(values: "pa.LargeStringArray") -> float:
    """Estimate a column's stored size as entropy plus dictionary; 0 if constant."""
    found = pc.value_counts(values)
    distinct, counts = found.field("values"), found.field("counts").to_numpy()
    if len(distinct) == 1:
        return 0
    bits = (counts * np.log2(len(values) / counts)).sum()
    return float(bits) / 8 + total_bytes_of(distinct) / 2
