"""Group masked strings that differ only in a few words, into templates. Pure.

Strings with the same punctuation form a group. A group is then split repeatedly at the
word position that has the fewest distinct values, until all varying positions have many
values and most positions are constant. A rare message thus keeps its own template.

Two templates differ in their punctuation or in the word of a split. So each string
matches exactly one of them.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence

import polars as pl

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql.messages.masking import COLOUR_MARK, REST_MARK, VARIABLE_MARK, masked
from loki_py.logql.messages.templates import ANY_MARK, UNSPACED, WORD, WORD_MARK

VARIANTS_MAX = 3
"""A word position becomes a wildcard only if the strings of a group have more than this
many different words there."""

WILDCARD = "<_>"

_PHRASE = re.compile(f"{UNSPACED}+")
_VARYING = re.compile(f"[{VARIABLE_MARK}{WORD_MARK}{REST_MARK}{ANY_MARK}]+")

_Words = tuple[str, ...]


def templates_of(texts: pl.Series) -> pl.Series:
    """Return the template of each string that is not masked yet."""
    return grouped(masked(texts))


def grouped(marked: pl.Series, *, variants_max: int = VARIANTS_MAX) -> pl.Series:
    """Return the template of each masked string."""
    groups: defaultdict[_Words, dict[_Words, str]] = defaultdict(dict)
    for text in marked.drop_nulls().unique().to_list():
        parts = WORD.split(text)
        groups[tuple(parts[::2])][tuple(parts[1::2])] = text
    templates: dict[str, str] = {}
    for separators, members in groups.items():
        if len(members) <= variants_max:
            continue
        phrases_count = len(_PHRASE.findall(" ".join(separators)))
        for words, cluster in _clusters(list(members), variants_max, phrases_count):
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
    last = f"[{VARIABLE_MARK}{WORD_MARK}]?{REST_MARK}?$"
    return ANY_MARK + found["name"] + found["template"].str.replace(last, "") + ANY_MARK


def pattern_of(template: str) -> str:
    """Return a template as users see it."""
    return _VARYING.sub(WILDCARD, template.replace(COLOUR_MARK, ""))


def _clusters(
    members: list[_Words], variants_max: int, phrases_count: int
) -> Iterator[tuple[Sequence[str], list[_Words]]]:
    """Yield the words of each template that has a wildcard, with its strings.

    Args:
        phrases_count: the fixed texts without spaces, which count as constant words.
    """
    waiting = [members]
    while waiting:
        group = waiting.pop()
        if len(group) <= variants_max:
            continue
        checkpoint()
        columns = [set(column) for column in zip(*group, strict=True)]
        varying = [(len(each), at) for at, each in enumerate(columns) if len(each) > 1]
        constant = sum(len(c) == 1 and VARIABLE_MARK not in c for c in columns)
        variants, at = min(varying)
        if variants > variants_max and constant + phrases_count > len(varying):
            yield [WORD_MARK if len(c) > 1 else c.pop() for c in columns], group
            continue
        parts = defaultdict(list)
        for words in group:
            parts[words[at]].append(words)
        waiting += parts.values()
