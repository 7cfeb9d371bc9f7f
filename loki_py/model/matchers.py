"""Conditions on the labels of a stream: matchers, and alternatives of selectors."""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum
from functools import cached_property
from hashlib import blake2b

import re2

from loki_py.model.labels import LabelSet, quote


class MatchType(Enum):
    """The four matching operators, by their text."""

    EQUAL = "="
    NOT_EQUAL = "!="
    REGEXP = "=~"
    NOT_REGEXP = "!~"


@dataclass(frozen=True)
class Matcher:
    """One `name op "value"` of a selector.

    A missing label matches like an empty value. Regular expressions are RE2,
    fully anchored, and `.` matches a newline, as in Loki.
    """

    name: str
    type: MatchType
    value: str

    @cached_property
    def _regexp(self) -> re2._Regexp:
        return re2.compile(f"(?s)^(?:{self.value})$", _QUIET)

    def matches(self, value: str) -> bool:
        """Return whether a label with this value is selected."""
        match self.type:
            case MatchType.EQUAL:
                return value == self.value
            case MatchType.NOT_EQUAL:
                return value != self.value
            case MatchType.REGEXP:
                return self._regexp.match(value) is not None
            case MatchType.NOT_REGEXP:
                return self._regexp.match(value) is None

    def __str__(self) -> str:
        return f"{self.name}{self.type.value}{quote(self.value)}"


_QUIET = re2.Options()
_QUIET.log_errors = False


type Selector = tuple[Matcher, ...]


@dataclass(frozen=True)
class AnyOf:
    """The condition that a stream matches at least one of several selectors.

    LogQL has no such operator. It always stands for a caller's restriction to some
    streams; see `label_policy`.
    """

    selectors: tuple[Selector, ...]

    @cached_property
    def key(self) -> str:
        """A digest of the selectors, for the keys of caches."""
        return blake2b(repr(self.selectors).encode(), digest_size=16).hexdigest()

    def __hash__(self) -> int:
        return hash(self.key)

    def __str__(self) -> str:
        return " or ".join(f"{{{', '.join(map(str, s))}}}" for s in self.selectors)


type Condition = Matcher | AnyOf
type Conditions = Sequence[Condition]
"""A stream is selected if it satisfies all of them."""


def selects(conditions: Conditions, labels: LabelSet) -> bool:
    """Return whether the label set satisfies every condition."""
    return all(
        each.matches(labels.get(each.name))
        if isinstance(each, Matcher)
        else any(selects(selector, labels) for selector in each.selectors)
        for each in conditions
    )


_SPECIAL = str.maketrans({each: f"\\{each}" for each in r"\.+*?()|[]{}^$"})


def literal_regex(text: str) -> str:
    """Return the RE2 expression that matches exactly this text."""
    return text.translate(_SPECIAL)
