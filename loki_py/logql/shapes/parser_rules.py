"""The rules for `json`, `logfmt` and `pattern`; their kernel is `shape_parsers.c`.

Each parser runs on the shapes, and copies marks into its fields like other text. That
gives the fields of every line if the parser takes the same steps whatever the values
are, and copies them unchanged. Each function says when that is so.

The writer guarantees that a variable is not empty, does not begin inside an escape, and
has quotes and backslashes only in whole, valid escapes. So inside a quoted string, no
value ends the string or makes it invalid. Only a mark decodes to a mark.
"""

import json
from collections.abc import Mapping, Sequence
from functools import lru_cache, reduce

import numpy as np
import polars as pl
import pyarrow as pa

from loki_py.logql.exec.frame import AS_VIEWS
from loki_py.logql.patterns import Capture, PatternPart
from loki_py.logql.shapes.automata import literal_automaton
from loki_py.logql.shapes.match_rule import samples_of
from loki_py.logql.shapes.rule import Reading, has_marks
from loki_py.logql.stages.fields import Fields, Path, json_fields, pattern_fields
from loki_py.model.batch import value_bytes_of
from loki_py.shapes.alphabets import MARK, NOT_ASCII, WORD_CLASSES, classes_of
from loki_py.shapes.masked import JSON, LOGFMT, Outline, name_bits_of
from loki_py.shapes.texts import EVERY_CLASS, Doubts, Shapes

PATH_KEYS_MAX = 16
PATTERN_PARTS_MAX = 64
"""An expression with a longer path, or a longer pattern, always runs on the lines."""

_DECODED = classes_of("\\") | classes_of("\ufffd") & ~classes_of("\u00e9")
"""A parser changes a value that has an escape or U+FFFD."""


def json_reading(
    shapes: Shapes,
    fields: Fields,
    names: Sequence[str],
    paths: Mapping[str, Path] | None = None,
) -> Reading:
    """Return the named fields that `| json` has found in the shapes.

    A line that does not begin with `{` fails at once, so only a variable that may
    change its beginning is doubted. In an object, these variables are doubted:

    - those in a key;
    - those in a value without quotes, unless it begins with a digit or `-` and they
      have no space, comma, quote or bracket. The parser copies such a value as it is,
      also `007` and `1.2.3`;
    - all after a value without quotes that has a quote or a bracket, because it is then
      unclear which text is quoted.

    Args:
        paths: those of all expressions; each begins with a key.
    """

    def hides(outline: Outline) -> bool:
        # The outline of a logfmt line fails in the same way as the line.
        wanted = names if paths is None else [*map(_name_of, paths.values())]
        is_expression = paths is not None
        return outline.parser == JSON and outline.hides(
            wanted, is_expression=is_expression
        )

    doubts = shapes.run_rule("doubt_json")[0] | shapes.doubting(shapes.outlined(hides))
    return _reading_of(shapes, doubts, fields, {n: n for n in names}, changed=_DECODED)


def are_ruled(paths: Mapping[str, Path]) -> bool:
    """Return whether `json_reading` holds for these expressions."""
    return all(
        isinstance(path[0], str) and len(path) <= PATH_KEYS_MAX
        for path in paths.values()
    )


def _name_of(path: Path) -> str:
    """Return the name that `| json` gives the field at a path; "" if it has none."""
    if not all(isinstance(key, str) for key in path):
        return ""
    line = reduce(lambda inner, key: f"{{{json.dumps(key)}:{inner}}}", path[::-1], "0")
    return "".join(json_fields(pl.Series([line])).names)


def with_logfmt_names(shapes: Shapes, names: Sequence[str]) -> Shapes:
    """Empty the shapes in whose lines the writer has found none of the names."""
    bits = np.array([*map(name_bits_of, names)], np.uint64)
    filters = shapes.dictionary.logfmt_names.take(shapes.origin)[:, None]
    return shapes.emptied((filters & bits != bits).all(axis=1))


def logfmt_reading(
    shapes: Shapes, fields: Fields, keys: Mapping[str, str], *, keeps_empty: bool
) -> Reading:
    """Return the fields that `| logfmt`, which is not strict, has found in the shapes.

    Outside a quoted value, these variables are doubted:

    - those that may have white space, which would begin another pair;
    - those in a key that has a value, and those that may give it one by a `=`;
    - those in a key without a value, if such keys count and it may be a wanted one.

    A `=` or a quote in a value makes its pair invalid, but the next pair begins at the
    same place. So that is doubted only in a wanted field.

    Args:
        keys: the key of each field.
        keeps_empty: whether a key without a value counts.
    """

    def hides(outline: Outline) -> bool:
        wanted = keys.values()
        return outline.parser != LOGFMT or outline.hides(
            wanted, is_expression=keeps_empty
        )

    letters = "".join(keys.values())
    classes = classes_of(letters) | NOT_ASCII
    if "_" in letters:  # it stands for any other character
        classes |= EVERY_CLASS & ~WORD_CLASSES
    doubts, _ = shapes.run_rule(
        "doubt_logfmt", np.array([classes * keeps_empty], np.uint64)
    )
    doubts |= shapes.doubting(
        shapes.outlined(hides) & (value_bytes_of(shapes.texts) > 0)
    )
    return _reading_of(shapes, doubts, fields, keys, changed=_DECODED | classes_of("="))


_automaton_of = lru_cache(4 * PATTERN_PARTS_MAX)(literal_automaton)
"""A pattern needs the automata of its literals for each block."""


def is_ruled(parts: Sequence[PatternPart]) -> bool:
    """Return whether `pattern_reading` holds for this pattern."""
    return len(parts) <= PATTERN_PARTS_MAX and all(
        _automaton_of(part) and MARK not in part.encode(errors="surrogatepass")
        for part in parts
        if isinstance(part, str)
    )


def pattern_reading(
    shapes: Shapes, parts: Sequence[PatternPart], names: Sequence[str] | None
) -> Reading:
    """Return the named captures; with None, whether the pattern matches as a whole.

    A capture ends where the next literal first occurs. An occurrence in the shape is
    fixed text, so every line has it. An earlier one would overlap a variable of the
    capture, and `match_rule` doubts each variable for which that is possible. A capture
    with a variable is empty neither in the shape nor in a line.
    """
    places = {p.name: at for at, p in enumerate(parts) if isinstance(p, Capture)}
    if names is not None:
        parts = parts[: max((places[name] + 2 for name in names), default=0)]
    numbered = [
        p if isinstance(p, str) else Capture(str(n)) for n, p in enumerate(parts)
    ]
    every = [str(at) for at, part in enumerate(parts) if isinstance(part, Capture)]
    fields = pattern_fields(shapes.texts, numbered, every)
    doubts = shapes.doubting(shapes.outlined())
    for at, part in enumerate(parts):
        if isinstance(part, str) and shapes.may_have(classes_of(part)):
            automaton = _automaton_of(part)
            assert automaton is not None
            searched = (
                as_arrow(fields.column(str(at - 1)) + part) if at else shapes.texts
            )
            automaton = automaton._replace(is_anchored=not at)
            if has_marks(searched):
                own = shapes.with_texts(searched)
                doubts |= samples_of(own, automaton, wants_span=True)[0]
    if names is None:
        return Reading(doubts, pattern_fields(shapes.texts, parts, ()).error)
    columns = {name: as_arrow(fields.column(str(places[name]))) for name in names}
    return Reading(doubts, np.zeros_like(fields.error), columns)


def as_arrow(values: pl.Series) -> pa.LargeStringArray:
    """Return a column for kernels; Polars' own conversion leaves bytes under nulls."""
    views = values.rechunk().to_arrow(compat_level=AS_VIEWS)
    return views.cast(pa.large_string())


def _reading_of(
    shapes: Shapes,
    doubts: Doubts,
    fields: Fields,
    keys: Mapping[str, str],
    *,
    changed: int,
) -> Reading:
    """Also doubt the variables of fields that may have the `changed` classes."""
    columns = {name: as_arrow(fields.column(key)) for name, key in keys.items()}
    if shapes.may_have(changed):
        for cells in filter(has_marks, columns.values()):
            doubts |= shapes.with_texts(cells).doubts_with(changed)
    return Reading(doubts, fields.error, columns)
