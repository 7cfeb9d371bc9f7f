"""`| logfmt`: all pairs of logfmt lines, the wanted ones, or named keys."""

import re

import numpy as np
import polars as pl

from loki_py.logql import ast
from loki_py.logql.exec.frame import (
    ERROR,
    ERROR_DETAILS,
    Mask,
)
from loki_py.logql.stages.line_bytes import (
    LineBytes,
    are_short_ascii,
    bytes_below,
    bytes_equal,
    find,
)
from loki_py.logql.stages.regex import contains
from loki_py.logql.stages.stage import Wants
from loki_py.model.batch import Rows
from loki_py.model.line_facts import LineFacts
from loki_py.model.words import Words

LOGFMT_ERROR = "LogfmtParserErr"

_PLAIN_KEY = re.compile(r"[a-zA-Z_][a-zA-Z0-9_]*")

_PAIRS = (
    r'(?s)^[\x00-\x20]*(?:[^\x00-\x20="]+'
    r'(?:=(?:"(?:[^"\\]|\\.)*"|[^\x00-\x20="]*))?(?:[\x00-\x20]+|$))*?'
)
"""As few pairs as possible at the beginning of a line."""
_OTHER_CHAR = r'[^a-zA-Z0-9\x00-\x20="]'
"""What becomes `_` in a label name."""

_FROM_DIGIT = re.compile("_[0-9]")
"""A key that begins with a digit gets a `_` before it."""

_SPACE, _QUOTE, _EQUALS = b' "='

_COLUMN_NAMES_MAX = 6
"""More wanted keys than this are cheaper read line by line."""


class KeyReader:
    """Reads keys of the same lines, each in all lines at once."""

    def __init__(self, lines: pl.Series, facts: LineFacts | None = None) -> None:
        self.count = len(lines)
        self._facts = facts
        self._lines = lines
        self._bytes = LineBytes.of(lines)

    def values(self, name: str) -> tuple[pl.Series, Mask]:
        """Return a key's value per line, null where missing, and where it is sure."""
        lines = self._bytes
        start, has, sure = self._places(name)
        quoted = has & (lines.bytes_at(start) == _QUOTE)
        any_quoted = quoted.any()
        if any_quoted:
            start += quoted
        values, end = lines.values(start, has, quoted, _stops)
        whole = end > start
        if any_quoted:
            whole &= ~quoted | ((end < lines.end) & (lines.bytes_at(end) == _QUOTE))
            end += quoted
        whole &= (lines.bytes_at(end) <= _SPACE) | (end == lines.end)
        sure &= whole | ~has
        if not are_short_ascii(values) and not _are_ascii(values):
            sure &= ~contains(values, "\ufffd")
        return values, sure

    def _places(self, name: str) -> tuple[Rows, Mask, Mask]:
        """Return where a key's value begins, where there is one, and where it is sure.

        The first place with the key's text is the key's, unless a quote is before it
        or the text ends another key. Then the pairs before it are read, too. Stored
        lines are known afterwards if there was no such case, and quotes not looked for.
        """
        lines, facts = self._bytes, self._facts
        key = name.replace("_", _OTHER_CHAR) + "="
        fact = f"the first {name}= is the key"
        known = None if facts is None else facts.hold(fact)
        if known:
            place = find(self._lines, key, literal="_" not in name)
        else:
            place = find(self._lines, f'"|{key}', literal=False)
        has, at = place >= 0, lines.start + place
        near = (place <= 0) | (lines.bytes_at(at - 1) <= _SPACE)
        behind = np.flatnonzero(has & (lines.bytes_at(at) == _QUOTE))
        if len(behind):
            near[behind] = False
            texts = self._lines.gather(pl.Series(behind))
            has[behind] = texts.str.contains(key, literal="_" not in name).to_numpy()
        near |= ~has
        start = np.where(has, at + (len(name) + 1), lines.start)
        if "_" in name:
            # Instead of the `_` there may be a character of several bytes.
            near &= ~has | (lines.bytes_at(start - 1) == _EQUALS)
        if facts is not None and facts.can_learn and known is None:
            facts.note(fact, near)
        sure = np.full(self.count, not _FROM_DIGIT.match(name))
        far = np.flatnonzero(~near)
        if len(far):
            texts = self._lines.gather(pl.Series(far))
            rest = texts.str.replace(f"{_PAIRS}(?:{key}|$)", "").str.len_bytes()
            start[far] = lines.end[far] - rest.to_numpy()
            sure[far] &= (rest < texts.str.len_bytes()).to_numpy()
            has[far] = (rest > 0).to_numpy()
        return start, has & sure, sure


def _are_ascii(texts: pl.Series) -> bool:
    return texts.str.len_bytes().sum() == texts.str.len_chars().sum()


def _stops(words: Words) -> Words:
    return bytes_below(words, _SPACE + 1) | bytes_equal(words, b'="')


def exposed_by_logfmt(stage: ast.LogfmtParser, wants: Wants) -> frozenset[str] | None:
    """Return the labels to read by column; None where lines must be read whole."""
    # What follows a malformed pair is not read by a strict stage.
    if wants.labels is None or stage.keep_empty or stage.strict:
        return None
    return (wants.labels | wants.hints.filters.keys()) - {ERROR, ERROR_DETAILS}
