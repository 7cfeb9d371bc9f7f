"""The tokens of LogQL, and how query text is split into them, one at a time.

The rules are those of Go's text/scanner with LogQL's additions: durations and
sizes are one token, `[…]` is one token, and function names are tokens only
where an argument list follows. Tokens are produced on demand, so a lexical error is
reported only if no error precedes it. Time is linear in the length of the text.
"""

import re
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice

from loki_py.errors import QueryInvalid
from loki_py.logql import ast
from loki_py.logql.literals import (
    CHAR_PREFIX,
    DURATION_TEXT_MAX,
    QUOTED_PREFIX,
    TextInvalid,
    parse_duration,
    parse_go_duration,
    parse_prometheus_duration,
    parse_size_literal,
    unquote,
)

END, IDENTIFIER, STRING, NUMBER = "$end", "IDENTIFIER", "STRING", "NUMBER"
BYTES, DURATION, RANGE, FLAG = "BYTES", "DURATION", "RANGE", "FUNCTION_FLAG"
"""Kinds of tokens whose text varies; every other token has its own kind."""

FUNCTIONS: dict[str, str] = {
    "ip": "ip",
    "vector": "VECTOR",
    "label_replace": "LABEL_REPLACE",
    **{each.value: each.value.upper() for each in ast.RangeFunction},
    **{each.value: each.value.upper() for each in ast.VectorFunction},
    **{each.value: f"{each.value.upper()}_CONV" for each in ast.UnwrapConversion},
}
"""The token kind of each function name; it applies only if arguments follow."""

SYMBOLS = frozenset({
    "=", "=~", "!~", "!>", "|~", "|=", "|>", "{", "}", "]", ",", ".", "(", ")", "|",
    "==", "!=", "<", "<=", ">", ">=", "+", "-", "*", "/", "%", "^", "or", "and",
    "unless", "by", "without", "bool", "on", "ignoring", "group_left", "group_right",
    "offset", "json", "regexp", "logfmt", "unpack", "pattern", "line_format",
    "label_format", "unwrap", "decolorize", "drop", "keep",
})  # fmt: skip
"""Operators, punctuation and reserved words; each is its own kind."""

FLAGS = frozenset({"--strict", "--keep-empty"})


@dataclass(frozen=True, slots=True)
class Token:
    """One token.

    Attributes:
        kind: the token's type, spelled as in error messages.
        value: text of an IDENTIFIER, STRING, NUMBER or FLAG; ns of a DURATION
            or RANGE; bytes of a BYTES; "" otherwise.
        line, column: the position that error messages report. The line is 0 if the
            lexer had to look ahead to recognize the token, as for `!=`.
    """

    kind: str
    value: str | int
    line: int
    column: int


_BLANK = re.compile(r"(?:[ \t\r\n]+|#[^\n]*|//[^\n]*|/\*(?s:.*?)\*/)*")
_WORD = re.compile(r"[^\W\d]\w*")
_NUMBER = re.compile(
    r"0[xX][0-9a-fA-F_]*(?:\.[0-9a-fA-F_]*)?(?:[pP][+-]?[0-9]+)?"
    r"|0[bBoO][0-9_]+"
    r"|(?:[0-9][0-9_]*(?:\.[0-9_]*)?|\.[0-9][0-9_]*)(?:[eE][+-]?[0-9_]*)?"
)
_DURATION_TAIL = re.compile(rf"[0-9.nuµμmshdwy]{{1,{DURATION_TEXT_MAX}}}")
_BYTES_TAIL = re.compile(rf"[0-9.BikKMGTP]{{1,{DURATION_TEXT_MAX}}}")
_WITH_UNITS = (
    (_DURATION_TAIL, parse_duration, DURATION),
    (_BYTES_TAIL, parse_size_literal, BYTES),
)
_FLAG = re.compile(r"--[a-z-]+")
# Blanks and comments, then one group with a token. An unterminated token matches up to
# the end of the text, so nothing is scanned twice.
_ROUGH_TOKEN = re.compile(
    r"\s+|#[^\n]*|//[^\n]*|/\*(?s:.*?)(?:\*/|\Z)"
    r'|("[^"\\]*(?:\\(?s:.)[^"\\]*)*"?|`[^`]*`?|\[[^\]]*\]?|[\w.]+|[|!=<>][=~>]|\S)'
)
_ARGUMENTS = re.compile(r"\s*(?:\(|(?i:by|without)\s*\()")


def error_at(message: str, line: int, column: int) -> QueryInvalid:
    """Return a parse error with its position, in Loki's format."""
    if line == 0 and column == 0:
        return QueryInvalid(f"parse error : {message}")
    return QueryInvalid(f"parse error at line {line}, col {column}: {message}")


def has_tokens(text: str, count: int) -> bool:
    """Return whether a text has at least `count` tokens, by a quick, rough count."""
    found = (match for match in _ROUGH_TOKEN.finditer(text) if match.lastindex)
    return next(islice(found, count - 1, None), None) is not None


class Lexer:
    """Splits a query into tokens; after the last token, `next` keeps returning END."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0
        self._line = 1
        self._line_start = 0

    def next(self) -> Token:
        """Return the next token; raise QueryInvalid on a lexical error."""
        blank = _BLANK.match(self._text, self._at)
        assert blank is not None
        self._move(blank.end())
        text, start = self._text, self._at
        if text.startswith("/*", start):
            raise self._error("comment not terminated")
        if start >= len(text):
            return self._token(END, "", start) if text else Token(END, "", 0, 0)
        char = text[start]
        if char == "[":
            return self._range(start)
        if char in "\"`'":
            return self._string(start, char)
        if word := _WORD.match(text, start):
            return self._word(start, word.group())
        if number := _NUMBER.match(text, start):
            return self._number(start, number.group())
        if char == "-" and (token := self._after_minus(start)):
            return token
        for length in (2, 1):
            symbol = text[start : start + length]
            if symbol in SYMBOLS and len(symbol) == length:
                # Two-character symbols need look-ahead, so their line is 0.
                return self._token(symbol, "", start + length, ahead=length == 2)
        return self._token(IDENTIFIER, char, start + 1)

    def _move(self, end: int) -> None:
        newlines = self._text.count("\n", self._at, end)
        if newlines:
            self._line += newlines
            self._line_start = self._text.rindex("\n", self._at, end) + 1
        self._at = end

    def _token(
        self, kind: str, value: str | int, end: int, *, ahead: bool = False
    ) -> Token:
        column = self._at - self._line_start + 1
        token = Token(kind, value, 0 if ahead else self._line, column)
        self._move(end)
        return token

    def _error(self, message: str, *, ahead: bool = False) -> QueryInvalid:
        column = self._at - self._line_start + 1
        return error_at(message, 0 if ahead else self._line, column)

    def _word(self, start: int, word: str) -> Token:
        end = start + len(word)
        name = word.lower()
        function = FUNCTIONS.get(name)
        if function is not None and _ARGUMENTS.match(self._text, end):
            return self._token(function, "", end)
        if name in SYMBOLS:
            return self._token(name, "", end)
        return self._token(IDENTIFIER, word, end)

    def _string(self, start: int, quote: str) -> Token:
        text = self._text
        if quote == "`":
            end = text.find("`", start + 1)
            if end < 0:
                raise self._error("literal not terminated")
            return self._token(STRING, unquote(text[start : end + 1]), end + 1)
        prefix = (QUOTED_PREFIX if quote == '"' else CHAR_PREFIX).match(text, start)
        assert prefix is not None
        end = prefix.end()
        if text[end : end + 1] == "\\":
            raise self._error("invalid char escape")
        if text[end : end + 1] != quote:
            raise self._error("literal not terminated")
        literal = text[start : end + 1]
        try:
            value = unquote(literal)
        except TextInvalid as error:
            raise self._error(str(error)) from None
        if quote == '"':
            return self._token(STRING, value, end + 1)
        if len(value) != 1:
            raise self._error("invalid char literal")
        return self._token(IDENTIFIER, literal, end + 1)

    def _number(self, start: int, number: str) -> Token:
        fault = _number_fault(number)
        if fault is not None:
            raise self._error(fault)
        end = start + len(number)
        for pattern, parse, kind in _WITH_UNITS:
            tail = pattern.match(self._text, end)
            if tail is not None:
                with suppress(TextInvalid):
                    value = parse(number + tail.group())
                    return self._token(kind, value, tail.end(), ahead=True)
        return self._token(NUMBER, number, end)

    def _after_minus(self, start: int) -> Token | None:
        flag = _FLAG.match(self._text, start)
        if flag is not None and flag.group() in FLAGS:
            return self._token(FLAG, flag.group(), flag.end(), ahead=True)
        tail = _DURATION_TAIL.match(self._text, start + 1)
        # Go reads `-0` as a duration; here it is a number.
        if tail is None or not tail.group().strip("0123456789."):
            return None
        try:
            value = parse_go_duration(f"-{tail.group()}")
        except TextInvalid:
            return None
        return self._token(DURATION, value, tail.end(), ahead=True)

    def _range(self, start: int) -> Token:
        end = self._text.find("]", start)
        if end < 0:
            raise self._error("missing closing ']' in duration", ahead=True)
        try:
            value = parse_prometheus_duration(self._text[start + 1 : end])
        except TextInvalid as error:
            raise self._error(str(error), ahead=True) from None
        return self._token(RANGE, value, end + 1, ahead=True)


def _number_fault(number: str) -> str | None:
    """Return the error of Go's scanner for a number; None if it is well formed."""
    lower = number.lower()
    if lower.startswith("0x"):
        return "hexadecimal literal has no digits" if lower == "0x" else None
    if lower.endswith(("e", "e+", "e-")):
        return "exponent has no digits"
    if number.isdigit() and number[0] == "0":
        for digit in number:
            if digit in "89":
                return f"invalid digit '{digit}' in octal literal"
    if "__" in number or number.endswith("_"):
        return "'_' must separate successive digits"
    return None
