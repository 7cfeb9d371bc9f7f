"""A cursor over the tokens of a query, with Loki's errors for unexpected ones."""

from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager

from loki_py.errors import QueryInvalid
from loki_py.logql.lexer import IDENTIFIER, STRING, Lexer, Token, error_at
from loki_py.logql.regexps import WEIGHT_MAX, weight_of

DEPTH_MAX = 200
"""How deep parentheses, calls and chains of operators may nest in a query."""

EXPECTED_MAX = 4
"""An error message lists the expected tokens only if there are at most this many."""

_CHILDREN = ("left", "right", "operand")
"""The attributes of filters and metrics that hold child nodes."""

_BEFORE_REGEXPS = frozenset({"=~", "!~", "|~", "regexp", "or", ","})
"""After these tokens a string is, or may be, a regular expression."""

_TOO_DEEP = f"parse error : query nests deeper than {DEPTH_MAX} levels"


def check_height(tree: object) -> None:
    """Raise QueryInvalid if chains of operators have made a tree too deep."""
    level = [tree]
    for _ in range(DEPTH_MAX):
        children = (getattr(n, name, None) for n in level for name in _CHILDREN)
        level = [child for child in children if child is not None]
        if not level:
            return
    raise QueryInvalid(_TOO_DEEP)


class Cursor:
    """The tokens of a query, read once from left to right; raises QueryInvalid."""

    def __init__(self, text: str) -> None:
        self._lexer = Lexer(text)
        self._ahead: Token | None = None
        self._depth = 0
        self._regexps_weight = 0
        self._last: str | None = None

    @property
    def kind(self) -> str:
        return self.peek().kind

    def peek(self) -> Token:
        if self._ahead is None:
            token = self._lexer.next()
            if token.kind == STRING and self._last in _BEFORE_REGEXPS:
                self._weigh(str(token.value))
            self._last = token.kind
            self._ahead = token
        return self._ahead

    def _weigh(self, pattern: str) -> None:
        """Reject regular expressions that would take long to compile."""
        self._regexps_weight += weight_of(pattern)
        if self._regexps_weight > WEIGHT_MAX:
            raise QueryInvalid(
                "parse error : error parsing regexp: expression too large: weight"
                f" {self._regexps_weight} > {WEIGHT_MAX}"
            )

    def take(self) -> Token:
        token = self.peek()
        self._ahead = None
        return token

    def take_if(self, kind: str) -> bool:
        """Move past the next token if it is of this kind; return whether it was."""
        if self.kind != kind:
            return False
        self._ahead = None
        return True

    def expect(self, *kinds: str) -> Token:
        """Return the next token, which must be of one of the kinds."""
        token = self.peek()
        if token.kind not in kinds:
            raise self.unexpected(kinds)
        if token.kind == IDENTIFIER and not str(token.value).isidentifier():
            # A stray character is lexed as an identifier, but is not a valid label.
            raise self.unexpected()
        return self.take()

    def expect_text(self, *kinds: str) -> str:
        return str(self.expect(*kinds).value)

    def check(self, *kinds: str) -> None:
        """Reject the next token unless it is of one of the kinds; do not consume it."""
        if self.kind not in kinds:
            raise self.unexpected(kinds)

    def close(self) -> None:
        """Consume the `)` after an expression; the error lists no expected tokens."""
        if not self.take_if(")"):
            raise self.unexpected()

    def argument(self, kind: str) -> str:
        """Consume `(token)` and return the token's text."""
        self.expect("(")
        text = self.expect_text(kind)
        self.expect(")")
        return text

    def listed[T](self, parse: Callable[[Cursor], T]) -> tuple[T, ...]:
        """Parse a comma-separated list of one or more items."""
        items = [parse(self)]
        while self.take_if(","):
            items.append(parse(self))
        return tuple(items)

    def unexpected(self, expected: Collection[str] = ()) -> QueryInvalid:
        """Return the error for the next token.

        Args:
            expected: all kinds that are valid here, in Loki's order; empty if there
                are too many to list.
        """
        token = self.peek()
        message = f"syntax error: unexpected {token.kind}"
        if 0 < len(expected) <= EXPECTED_MAX:
            message += f", expecting {' or '.join(expected)}"
        return error_at(message, token.line, token.column)

    @contextmanager
    def nested(self) -> Iterator[None]:
        """Count one level of nesting while the block runs."""
        if self._depth >= DEPTH_MAX:
            raise QueryInvalid(_TOO_DEEP)
        self._depth += 1
        yield
        self._depth -= 1
