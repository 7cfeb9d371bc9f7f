"""Match a timestamp format in a column of strings, and return the pattern's groups.

A regex engine needs several times as long for a match with groups as for one without.
But timestamps differ mostly in their digits. So only the whole match is searched in
each string; the positions of its groups are found once for each *shape*, which is the
match with all digits replaced by 0.
"""

import re
from collections.abc import Iterator, Sequence
from functools import cache
from typing import Any

import numpy as np
import polars as pl
import pyarrow as pa
import re2

from loki_py.importing.times.formats import AT_START, COLOUR, TimeFormat
from loki_py.model.batch import bytes_of, offsets_of

_BEFORE_TIME = rf"""[ \t\[\](<>{{="'|,;:#*@]|{COLOUR}"""
_FIELD_START = rf"^\s*(?:{COLOUR})*(?:/Date\(|{AT_START})"
_GROUP_NAME = re.compile(r"\(\?P<\w+>")
_WITHOUT_DIGITS = np.frombuffer(re.sub(b"[0-9]", b"0", bytes(range(256))), np.uint8)


def groups_of(form: TimeFormat, texts: pl.Series, *, is_field: bool) -> pl.DataFrame:
    """Return a row for each string with a match, with the groups that any match has.

    Further columns are `row`, the string's position; `prefix`, the text before the
    match; and `rest`, two characters after it.

    Args:
        is_field: the match must be at the start of the string.
    """
    pattern = _pattern_of(form, is_field=is_field)
    plain = _GROUP_NAME.sub("(?:", pattern)
    matches = texts.str.extract(plain, 0)
    rows = np.flatnonzero(matches.is_not_null().to_numpy())
    texts, matches = texts.filter(matches.is_not_null()), matches.drop_nulls()
    groups = _split(texts, matches, _compiled(pattern)).with_columns(row=rows)
    prefixes = groups["prefix"]
    if is_field or not len(later := np.flatnonzero((prefixes != "").to_numpy())):
        return groups
    # So far, the prefix is only the character or colour that precedes the time.
    through = texts[later].str.extract(f"^.*?(?:{plain})", 0)
    before = through.str.strip_suffix(matches[later]) + prefixes[later]
    return groups.with_columns(prefixes.scatter(later, before))


def formats_in(texts: pl.Series, formats: Sequence[TimeFormat]) -> Iterator[TimeFormat]:
    """Yield the formats that may occur in the strings; quicker than trying each."""
    text = texts.str.join("\n").item().encode()
    for form in formats:
        plain = _GROUP_NAME.sub("(?:", _pattern_of(form, is_field=False))
        if form.layout or _compiled(f"(?m){plain}").search(text):
            yield form


def _pattern_of(form: TimeFormat, *, is_field: bool) -> str:
    start = _FIELD_START if is_field else f"^|{_BEFORE_TIME}"
    return rf"(?P<prefix>{start})(?:{form.pattern})(?P<rest>.{{0,2}})"


@cache
def _compiled(pattern: str) -> Any:
    # RE2 has no flag for Unicode; its word boundaries always are those of ASCII.
    return re2.compile(pattern.replace("-u:", ":"))


def _split(texts: pl.Series, matches: pl.Series, regex: Any) -> pl.DataFrame:
    """Cut the whole matches, which were found in `texts`, into their groups."""
    text = matches.rechunk().to_arrow(compat_level=pl.CompatLevel.oldest())
    offsets = offsets_of(text)
    buffers = map(pa.py_buffer, (offsets - offsets[0], _WITHOUT_DIGITS[bytes_of(text)]))
    shapes = pa.LargeStringArray.from_buffers(len(text), *buffers).dictionary_encode()
    shape = np.from_dlpack(shapes.indices) if len(text) else np.arange(0)
    examples = texts[np.unique(shape, return_index=True)[1]]
    found = [regex.search(example) for example in examples]
    spans = [[each.span(n) for n in range(regex.groups + 1)] for each in found]
    bounds = np.array(spans, np.int64).reshape(len(found), regex.groups + 1, 2)
    columns: dict[str, Any] = {"match": matches}
    groups = []
    for name, number in regex.groupindex.items():
        # The bounds of a group that did not match are negative.
        start, end = (bounds[:, number] - bounds[:, 0, :1]).T
        if name != "prefix" and (start < 0).all():
            continue
        at, size = f"{name} start", f"{name} size"
        columns |= {at: start[shape], size: (end - start)[shape]}
        own = pl.col("match").str.slice(pl.col(at), pl.col(size))
        if (start < 0).any():
            own = pl.when(pl.col(at) >= 0).then(own)
        groups.append(own.alias(name))
    return pl.DataFrame(columns).select(groups)
