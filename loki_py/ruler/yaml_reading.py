"""Read groups of rules from YAML, in the formats of Loki's API and Prometheus's files.

Scalars are kept as text, because YAML's implicit types do not fit rules: a group may be
named 12. The `read_` functions raise RulesUnreadable. Pure.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import yaml
from yaml import MappingNode, Node, ScalarNode, SequenceNode
from yaml.composer import Composer

from loki_py.errors import ValidationFailed
from loki_py.logql.literals import TextInvalid, parse_prometheus_duration
from loki_py.ruler.groups import NamedGroup, Rule, RuleGroup

DEPTH_MAX = 50

CHARS_MAX = 8 << 20
"""Maximum total string length after alias expansion; short YAML can expand hugely."""

_PAIR_CHARS = 16
_DIGITS_MAX = 100
_INTEGER_MAX = 2**63
_NULLS = {"", "~", "null", "Null", "NULL"}

_PLAIN = "plain"
"""The tag of unquoted scalars that have no explicit tag."""

# Without libyaml, parsing takes ten times as long.
_Events: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


class RulesUnreadable(ValidationFailed):
    """The text is not valid rule YAML; the message says where, and what is wrong."""


class _Composer(Composer):
    """Builds nodes from the YAML parser's events.

    libyaml's own composer is not used: with deep nesting it takes quadratic time, and
    at some depth it crashes the process.
    """

    def __init__(self, text: str) -> None:
        super().__init__()
        events = _Events(text)
        self.check_event, self.peek_event = events.check_event, events.peek_event
        self.get_event = events.get_event
        self._depth = 0

    def first_document(self) -> Any:
        """Return the root node of the first document; a null node if there is none."""
        if not self.check_node():
            return ScalarNode(_PLAIN, "")
        self.get_event()
        return self.compose_node(None, None)

    def compose_node(self, parent: Any, index: Any) -> Any:
        """Allow an anchor to be defined again."""
        if not self.check_event(yaml.AliasEvent):
            self.anchors.pop(self.peek_event().anchor, None)
        return super().compose_node(parent, index)

    def descend_resolver(self, _parent: Any, _index: Any) -> None:
        self._depth += 1
        if self._depth > DEPTH_MAX + 1:
            raise unreadable(self.peek_event(), f"it is nested deeper than {DEPTH_MAX}")

    def ascend_resolver(self) -> None:
        self._depth -= 1

    def resolve(self, kind: type[Node], _value: Any, implicit: Any) -> str:
        return _PLAIN if kind is ScalarNode and implicit[0] else ""


def unreadable(place: Any, problem: str) -> RulesUnreadable:
    """Return the error about a node or an event."""
    line = place.start_mark.line + 1 if place.start_mark else 0
    return RulesUnreadable(f"line {line}: {problem}" if line else problem)


@dataclass(frozen=True, slots=True)
class RuleFile:
    """A file of groups; `namespace` is "" if the file names none."""

    namespace: str = ""
    groups: tuple[RuleGroup, ...] = ()


def read_group(text: str) -> RuleGroup:
    """Return the group in a request body; unknown keys are ignored."""
    return _read(_Reader(allows_unknown=True).group, text)


def read_file(text: str) -> RuleFile:
    """Return the groups of a file, in which unknown keys are errors."""
    return _read(_Reader(allows_unknown=False).file, text)


def read_named(text: str, *, namespace: str) -> Sequence[NamedGroup]:
    """Return the groups of a file, or of an API listing, with their namespaces.

    Args:
        namespace: the default for a file that names none.

    Raises: RulesUnreadable; unknown keys are errors.
    """
    reader = _Reader(allows_unknown=False)

    def read(node: Node) -> Sequence[NamedGroup]:
        keys = _names_in(node)
        if keys and not keys & {"groups", "namespace"}:
            return reader.namespaces(node)
        file = reader.file(node)
        return [NamedGroup(file.namespace or namespace, each) for each in file.groups]

    return _read(read, text)


def read_namespaces(text: str) -> Sequence[NamedGroup]:
    """Parse an API listing, which maps each namespace to its groups."""
    return _read(_Reader(allows_unknown=True).namespaces, text)


def read_groups(text: str) -> tuple[RuleGroup, ...]:
    """Return the groups of a file, or of a text that is one group.

    Raises: RulesUnreadable; unknown keys are errors.
    """
    reader = _Reader(allows_unknown=False)

    def read(node: Node) -> tuple[RuleGroup, ...]:
        is_file = "groups" in _names_in(node)
        return reader.file(node).groups if is_file else (reader.group(node),)

    return _read(read, text)


def _read[T](read: Callable[[Node], T], text: str) -> T:
    try:
        return read(_Composer(text).first_document())
    except RecursionError:
        raise RulesUnreadable("a YAML alias is recursive") from None
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark
        where = f"line {mark.line + 1}: " if mark else ""
        raise RulesUnreadable(f"{where}{error.problem}") from None
    except yaml.YAMLError as error:
        raise RulesUnreadable(" ".join(str(error).split())) from None


type _Keys = Mapping[str, tuple[str, Callable[[Node], Any]]]
"""The keys of a mapping, each with its field name and the function that reads it."""


class _Reader:
    """Reads one document."""

    def __init__(self, *, allows_unknown: bool) -> None:
        self._allows_unknown = allows_unknown
        self._chars_left = CHARS_MAX

    def file(self, node: Node) -> RuleFile:
        keys: _Keys = {
            "namespace": ("namespace", self._text),
            "groups": ("groups", lambda each: tuple(map(self.group, _items(each)))),
        }
        return RuleFile(**self._values(node, keys))

    def namespaces(self, node: Node) -> Sequence[NamedGroup]:
        return [
            NamedGroup(name, self.group(each))
            for name, groups in self._mapping(node).items()
            for each in _items(groups)
        ]

    def group(self, node: Node) -> RuleGroup:
        keys: _Keys = {
            "name": ("name", self._text),
            "interval": ("interval_ns", self._duration),
            "query_offset": ("query_offset_ns", self._duration),
            "limit": ("limit", _integer),
            "labels": ("labels", self._texts),
            "rules": ("rules", lambda each: tuple(map(self._rule, _items(each)))),
        }
        return RuleGroup(**{"name": "", **self._values(node, keys)})

    def _rule(self, node: Node) -> Rule:
        keys: _Keys = {
            "record": ("record", self._text),
            "alert": ("alert", self._text),
            "expr": ("expr", self._text),
            "for": ("for_ns", self._duration),
            "keep_firing_for": ("keep_firing_for_ns", self._duration),
            "labels": ("labels", self._texts),
            "annotations": ("annotations", self._texts),
        }
        return Rule(**self._values(node, keys))

    def _values(self, node: Node, keys: _Keys) -> dict[str, Any]:
        """Return the non-null values of a mapping, keyed by their field names."""
        found = {}
        for key, value in self._mapping(node).items():
            if key in keys:
                name, read = keys[key]
                if not _is_null(value):
                    found[name] = read(value)
            elif not self._allows_unknown:
                raise unreadable(value, f"unknown key {key!r}")
        return found

    def _mapping(self, node: Node) -> Mapping[str, Node]:
        """Return the values by their keys, including those merged in by `<<`."""
        if _is_null(node):
            return {}
        if not isinstance(node, MappingNode):
            raise unreadable(node, "not a mapping")
        self._count(node, _PAIR_CHARS * len(node.value))
        own: dict[str, Node] = {}
        merged: dict[str, Node] = {}
        for key, value in node.value:
            if key.tag == _PLAIN and key.value == "<<":
                # If `<<` merges several mappings, the earlier ones take precedence.
                sources = value.value if isinstance(value, SequenceNode) else [value]
                for source in sources:
                    merged = {**self._mapping(source), **merged}
                    self._count(node, _PAIR_CHARS * len(merged))
            elif not isinstance(key, ScalarNode):
                raise unreadable(key, "a key is not a string")
            elif key.value in own:
                raise unreadable(key, f"the key {key.value!r} is repeated")
            else:
                own[key.value] = value
        return {**merged, **own}

    def _texts(self, node: Node) -> Mapping[str, str]:
        return {key: self._text(value) for key, value in self._mapping(node).items()}

    def _text(self, node: Node) -> str:
        if not isinstance(node, ScalarNode):
            raise unreadable(node, "not a string")
        self._count(node, len(node.value))
        return "" if _is_null(node) else node.value

    def _duration(self, node: Node) -> int:
        try:
            return parse_prometheus_duration(self._text(node))
        except TextInvalid as error:
            raise unreadable(node, str(error)) from None

    def _count(self, node: Node, chars: int) -> None:
        self._chars_left -= chars
        if self._chars_left < 0:
            raise unreadable(node, f"aliases expand to more than {CHARS_MAX} bytes")


def _names_in(node: Node) -> set[str]:
    """Return the keys of a mapping, or an empty set for any other node."""
    pairs = node.value if isinstance(node, MappingNode) else ()
    return {key.value for key, _ in pairs if isinstance(key, ScalarNode)}


def _is_null(node: Node) -> bool:
    return node.tag == _PLAIN and node.value in _NULLS


def _items(node: Node) -> Sequence[Node]:
    if not isinstance(node, SequenceNode):
        raise unreadable(node, "not a list")
    items: Sequence[Node] = node.value
    return items


def _integer(node: Node) -> int:
    """Return an integer; a fraction is truncated."""
    if node.tag == _PLAIN and len(node.value) < _DIGITS_MAX:
        with suppress(ValueError, OverflowError, TypeError):
            if abs(value := int(float(node.value))) < _INTEGER_MAX:
                return value
    raise unreadable(node, "not a whole number")
