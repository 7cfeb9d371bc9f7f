"""Print templates for the line filter `|>`, as Loki's route must. Pure."""

import json
import re

import polars as pl

from loki_py.analysis.patterns.grouping import WILDCARD, grouped
from loki_py.logql.messages.masking import COLOUR_MARK, REST_MARK, VARIABLE_MARK, masked
from loki_py.logql.messages.templates import LETTER, WORD_MARK

_WORD_WITH_CAPTURE = re.compile(rf"(?<!{LETTER}){LETTER}*<\w+>{LETTER}*")
_VARYING = re.compile(f"[{VARIABLE_MARK}{WORD_MARK}{COLOUR_MARK}{REST_MARK}]+")
_ESCAPE = re.compile(
    r"(?:\\\\?u[dD][89abAB][0-9a-fA-F]{2})?\\\\?u(?!00[0-7])[0-9a-fA-F]{4}"
)


def unframed(framed: pl.Series) -> pl.DataFrame:
    """Split results of `framed_messages_of` into the columns `frame` and `masked`."""
    parts = framed.str.splitn("|", 2).struct.rename_fields(["frame", "masked"])
    return parts.struct.unnest()


def line_patterns_of(framed: pl.Series) -> pl.Series:
    """Return the pattern for each result of `framed_messages_of`."""
    frames, texts = unframed(framed)
    decoded = masked(texts)
    templates = map(_escaped_like, grouped(decoded), decoded, texts, strict=True)
    return pl.Series(
        [*map(_line_pattern_of, frames, templates, strict=True)], dtype=pl.String
    )


def _escaped_like(template: str, decoded: str, text: str) -> str:
    """Return a template with the escapes that one of its texts has for characters.

    A text that spells one character in two ways is its own template.
    """
    if decoded == text:
        return template
    escapes = {
        ord(meant): escape
        for escape in _ESCAPE.findall(text)
        if len(meant := json.loads('"{}"'.format(escape.replace("\\\\", "\\")))) == 1
    }
    return template.translate(escapes) if decoded.translate(escapes) == text else text


def _line_pattern_of(frame: str, template: str) -> str:
    """Return the pattern with which `|>` finds the lines of a template.

    `|>` takes the first occurrence of each literal. That is the right one, because a
    wildcard ends a word, and the next literal begins with a character of no such word.
    """
    before, _, after = frame.partition("%")
    text, is_cut, _ = template.partition(REST_MARK)
    if "<" in text:
        text = _WORD_WITH_CAPTURE.sub(WORD_MARK, text)
    return before + _VARYING.sub(WILDCARD, text + is_cut) + ("" if is_cut else after)
