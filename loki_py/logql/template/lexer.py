"""Split template source into items, as Go's text/template does."""

import re
from collections.abc import Iterator
from dataclasses import dataclass

KEYWORDS = frozenset(
    {
        "block", "break", "continue", "define", "else", "end", "if", "range",
        "template", "with",
    }
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class TemplateToken:
    """One token of a template; Go calls tokens items.

    Attributes:
        kind: a group of `_INSIDE`; `text`, `keyword`, `bool`, `nil`, `error`, `EOF`; or
            the item itself if it is punctuation.
        text: as written; for an error, its message.
        at: offset in the source.
        line: the line number, starting at 1.
    """

    kind: str
    text: str
    at: int
    line: int

    def __str__(self) -> str:
        """Return the token as parse errors show it."""
        if self.kind == "EOF":
            return "EOF"
        if self.kind == "keyword":
            return f"<{self.text}>"
        from_quote = self.text.replace("\\", "\\\\").replace('"', '\\"')
        if len(self.text) > 10:
            return f'"{from_quote[:10]}"...'
        return f'"{from_quote}"'


_BLANKS = " \t\r\n"
_LEFT = re.compile(r"\{\{(-[ \t\r\n])?(/\*)?")
_RIGHT = re.compile(r"\}\}|[ \t\r\n]-\}\}[ \t\r\n]*")
"""The delimiters `{{` and `}}`, including the `-` that trims adjacent whitespace."""

# The tokens inside an action, by kind. A blank before `-}}` is part of the delimiter.
_INSIDE = re.compile(
    r"""
    (?P<space>[ \t\r\n]+?(?=[ \t\r\n]-\}\})|[ \t\r\n]+)
  | (?P<string>"(?:[^"\\\n]|\\[^\n])*"|`[^`]*`)
  | (?P<char_constant>'(?:[^'\\\n]|\\[^\n])*')
  | (?P<variable>\$\w*)
  | (?P<field>\.(?!\d)\w*)
  | (?P<number>(?=[+\-.\d])[+-]?(?:
        0[xX][0-9a-fA-F_]*(?:\.[0-9a-fA-F_]*)?(?:[pP][+-]?[0-9_]+)?
      | 0[oO][0-7_]* | 0[bB][01_]*
      | [0-9_]*(?:\.[0-9_]*)?(?:[eE][+-]?[0-9_]+)?)i?)
  | (?P<identifier>\w+)
  | (?::=|[!-~])
    """,
    re.VERBOSE,
)
_UNCLOSED = {
    ":": "expected :=",
    "`": "unterminated raw quoted string",
    '"': "unterminated quoted string",
    "'": "unterminated character constant",
}
"""The error for an incomplete token, such as an unclosed string, by first character."""

_WORDS = {"true": "bool", "false": "bool", "nil": "nil"}
_WORDS |= dict.fromkeys(KEYWORDS, "keyword")
_NAMES = {"variable", "field", "identifier"}
_NAME_END = re.compile(r"[ \t\r\n.,|:()]|\}\}|\Z")
"""What may follow a name."""


class _LexError(ValueError):
    """A lexical error at the current position."""


class TemplateLexer:
    def __init__(self, source: str) -> None:
        self._source = source
        self._at = 0
        self._line = 1
        self._depth = 0

    def items(self) -> Iterator[TemplateToken]:
        """Yield the tokens; the last token is `EOF`, or `error` on a lexical error."""
        source = self._source
        try:
            while left := _LEFT.search(source, self._at):
                trims, is_comment = left.groups()
                text = source[self._at : left.start()]
                end = self._at + len(text.rstrip(_BLANKS) if trims else text)
                if end > self._at:
                    yield self._item("text", end)
                self._move(left.start())
                if is_comment:
                    self._skip_comment(left.end() - 2)
                    continue
                yield self._item("{{", self._at + 2)
                self._move(left.end())
                yield from self._action()
            if self._at < len(source):
                yield self._item("text", len(source))
            yield self._item("EOF", self._at)
        except _LexError as error:
            yield TemplateToken("error", str(error), self._at, self._line)

    def _item(self, kind: str, end: int) -> TemplateToken:
        item = TemplateToken(kind, self._source[self._at : end], self._at, self._line)
        self._move(end)
        return item

    def _move(self, end: int) -> None:
        self._line += self._source.count("\n", self._at, end)
        self._at = end

    def _skip_comment(self, start: int) -> None:
        end = self._source.find("*/", start)
        if end < 0:
            raise _LexError("unclosed comment")
        right = _RIGHT.match(self._source, end + 2)
        if right is None:
            raise _LexError("comment ends before closing delimiter")
        self._move(right.end())

    def _action(self) -> Iterator[TemplateToken]:
        self._depth = 0
        while not (right := _RIGHT.match(self._source, self._at)):
            if self._at >= len(self._source):
                raise _LexError("unclosed action")
            yield self._inside()
        if self._depth:
            raise _LexError("unclosed left paren")
        yield TemplateToken("}}", "}}", self._at, self._line)
        self._move(right.end())

    def _inside(self) -> TemplateToken:
        source, at = self._source, self._at
        found = _INSIDE.match(source, at)
        if found is None:
            raise _LexError(f"unrecognized character in action: {_code(source[at])}")
        text, end = found.group(), found.end()
        kind = found.lastgroup or text
        after = source[end : end + 1]
        if kind in _UNCLOSED:
            raise _LexError(_UNCLOSED[text])
        if kind == "(":
            self._depth += 1
        if kind == ")":
            if not self._depth:
                raise _LexError("unexpected right paren")
            self._depth -= 1
        if kind == "number" and (after == "_" or after.isalnum()):
            raise _LexError(f'bad number syntax: "{text}{after}"')
        if kind in _NAMES and not _NAME_END.match(source, end):
            raise _LexError(f"bad character {_code(after)}")
        if kind == "identifier":
            kind = _WORDS.get(text, kind)
        return self._item("." if text == "." else kind, end)


def _code(char: str) -> str:
    shown = f" '{char}'" if char.isprintable() else ""
    return f"U+{ord(char):04X}{shown}"
