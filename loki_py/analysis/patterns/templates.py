"""Group strings that differ only in their variable words, and print each group's regex.

Masked strings with the same punctuation form a group. A group is then split repeatedly
at the word position that has the fewest distinct values, until all varying positions
have many values and most positions are constant. A rare message thus keeps its own
template.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence

import polars as pl

from loki_py.analysis.patterns.messages import (
    LETTER,
    REST_MARK,
    TEXT_CHARS_MAX,
    WILDCARD,
    WORD_MARK,
    masked,
)
from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.model.matchers import literal_regex

VARIANTS_MAX = 3
"""A word position becomes a wildcard only if the strings of a group have more than this
many different words there."""

NUMBER = "number_in_text"
"""The label that the regex of a template extracts its marked number into."""

TITLE_WORDS = 4

_NUMBER_MARK = "\U0010fffb"
ANY_TEXT = WORD_MARK + REST_MARK
_NUMBER = (
    rf"(?:[A-Za-z_]+:)?(?P<{NUMBER}>-?[0-9]+(?:\.[0-9]+)?(?:[nuµm]?s)?)[A-Za-z%/.:]*"
)
_WORD = re.compile(f"({LETTER}+)")
_PRINTED = str.maketrans(
    {"\n": r"\n", "\r": r"\r", "\t": r"\t", WORD_MARK: r"\S+", REST_MARK: ".*"}
    | {_NUMBER_MARK: _NUMBER}
)

_Words = tuple[str, ...]


def _head(texts: pl.Series) -> pl.Series:
    text = pl.col("text")
    head = text.str.head(TEXT_CHARS_MAX).str.replace(f"{LETTER}+$", "") + REST_MARK
    cut = pl.when(text.str.len_chars() > TEXT_CHARS_MAX).then(head).otherwise(text)
    return texts.to_frame("text").select(cut).to_series()


def templates_of(texts: pl.Series, *, variants_max: int = VARIANTS_MAX) -> pl.Series:
    """Return the template of each string."""
    return grouped(masked(texts), variants_max=variants_max)


def grouped(marked: pl.Series, *, variants_max: int = VARIANTS_MAX) -> pl.Series:
    """Return the template of each masked string."""
    groups: defaultdict[_Words, dict[_Words, str]] = defaultdict(dict)
    for text in marked.unique().to_list():
        parts = _WORD.split(text)
        groups[tuple(parts[::2])][tuple(parts[1::2])] = text
    templates: dict[str, str] = {}
    for separators, members in groups.items():
        for words, cluster in _clusters(list(members), variants_max):
            pairs = zip(separators, (*words, ""), strict=True)
            template = "".join(separator + word for separator, word in pairs)
            templates |= {members[each]: template for each in cluster}
    return marked.replace(templates)


def templates_within(names: pl.Series, texts: pl.Series) -> pl.Series:
    """Return templates for a name and its text anywhere in a line; null for no name."""
    found = pl.DataFrame({"name": names, "text": texts})
    distinct = found.drop_nulls().unique(maintain_order=True)
    templates = [
        # Like any constant words, these let a short text have a wildcard.
        own.with_columns(template=templates_of("a b " + own["text"]).str.slice(4))
        for own in distinct.partition_by("name")
    ]
    if not templates:
        return names
    found = found.join(
        pl.concat(templates), ["name", "text"], "left", maintain_order="left"
    )
    rest = found["template"].str.strip_suffix(REST_MARK).str.strip_suffix(WORD_MARK)
    return REST_MARK + found["name"] + rest + REST_MARK


def _clusters(
    members: list[_Words], variants_max: int
) -> Iterator[tuple[Sequence[str], list[_Words]]]:
    """Yield the words of each template with the strings that it matches."""
    waiting = [members]
    while waiting:
        group = waiting.pop()
        if len(group) == 1:
            yield group[0], group
            continue
        checkpoint()
        columns = [set(column) for column in zip(*group, strict=True)]
        varying = [(len(each), at) for at, each in enumerate(columns) if len(each) > 1]
        constant = sum(len(each) == 1 and WORD_MARK not in each for each in columns)
        variants, at = min(varying)
        if variants > variants_max and constant > len(varying):
            yield [WORD_MARK if len(c) > 1 else c.pop() for c in columns], group
            continue
        parts = defaultdict(list)
        for words in group:
            parts[words[at]].append(words)
        waiting += parts.values()


def numbers_in(texts: pl.Series) -> pl.DataFrame:
    """Return the words that are numbers: `row`, `word` (its position) and `value`."""
    words = _head(texts).str.extract_all(f"{LETTER}+")
    return (
        words.to_frame("value")
        .with_columns(
            row=pl.int_range(pl.len()), word=pl.int_ranges(pl.col("value").list.len())
        )
        .explode("value", "word")
        .filter(pl.col("value").str.contains(f"^{_NUMBER}$"))
        .with_columns(pl.col("value").str.extract(_NUMBER))
    )


def with_number_marked(template: str, word: int) -> tuple[str, str]:
    """Return the template that extracts one word as a number, and the words near it."""
    parts, at = _WORD.split(template), 2 * word + 1
    before, after = parts[:at], parts[at + 1 :]
    title = "".join([*before[-2 * TITLE_WORDS :], "<N>", *after[:TITLE_WORDS]])
    return "".join([*before, _NUMBER_MARK, *after]), pattern_of(title)


def pattern_of(template: str) -> str:
    """Return a template as users see it."""
    return re.sub(f"{ANY_TEXT}|[{WORD_MARK}{REST_MARK}]", WILDCARD, template)


def regex_of(template: str) -> str:
    """Return an RE2 expression that fully matches every string of a template."""
    escaped = literal_regex(template).translate(_PRINTED)
    return f"(?s:{escaped})" if REST_MARK in template else escaped
