"""Parse YAML, reporting errors as one-line messages.

Unquoted scalars that YAML does not read as strings become `Plain`, which has both the
text and the value.
"""

import re
from collections.abc import Mapping
from types import MappingProxyType
from typing import Any

import yaml
from yaml.constructor import ConstructorError
from yaml.scanner import ScannerError

from loki_py.config.expansion import Variables
from loki_py.config.scalars import Plain

# These PyYAML errors repeat part of the input, which may be an unquoted secret.
_QUOTING_ERRORS = (
    "could not determine a constructor for the tag",
    "duplicate tag handle",
    "found duplicate anchor",
    "found undefined alias",
    "found undefined tag handle",
)

_PRIVATE = range(0xE000, 0xF900)
"""Unicode's private-use characters; they have no special meaning in any YAML scalar."""

_PLACEHOLDER = re.compile(f"([{chr(_PRIVATE[0])}-{chr(_PRIVATE[-1])}])[0-9]+\\1")
"""Matches the placeholder that stands in for a `${NAME}` while the YAML is parsed."""

_PLACEHOLDER_LINE = re.compile(r"^([ \t]*)((\S)[0-9]+\3)[ \t]*$", re.MULTILINE)


class _Expanded(str):
    """A scalar into which an environment variable was substituted."""

    __slots__ = ()


class _Loader(yaml.SafeLoader):
    """Loads YAML, but refuses duplicate keys and keeps every key as a string.

    Attributes:
        expansions: the values for placeholders in the text.
    """

    expansions: Mapping[str, str] = MappingProxyType({})

    def compose_scalar_node(self, anchor: Any) -> Any:
        """Replace placeholders with the values of their environment variables."""
        event = self.peek_event()  # type: ignore[no-untyped-call]
        expanded = _PLACEHOLDER.sub(
            lambda mark: self.expansions.get(mark[0], mark[0]), event.value
        )
        if expanded != event.value:
            event.value = _Expanded(expanded)
        return super().compose_scalar_node(anchor)

    def compose_mapping_node(self, anchor: Any) -> Any:
        """Refuse a duplicate key, because its first value would be lost."""
        node = super().compose_mapping_node(anchor)
        marks: dict[str, yaml.Mark] = {}
        for key, _ in node.value if node else ():
            if not isinstance(key, yaml.ScalarNode):
                raise ConstructorError(
                    problem="a key is not a string", problem_mark=key.start_mark
                )
            if key.tag == "tag:yaml.org,2002:merge":
                continue
            if first := marks.get(key.value):
                raise ConstructorError(
                    problem=f"duplicate key, first in line {first.line + 1}",
                    problem_mark=key.start_mark,
                )
            marks[key.value] = key.start_mark
            key.tag = "tag:yaml.org,2002:str"
        return node

    def construct_object(self, node: yaml.Node, deep: bool = False) -> Any:  # noqa: FBT001, FBT002  # inherited
        """Construct a node's value; report an invalid value with its line number."""
        try:
            value = super().construct_object(node, deep)
        except ArithmeticError, AttributeError, LookupError, TypeError, ValueError:
            raise ConstructorError(
                problem="not a value of its type", problem_mark=node.start_mark
            ) from None
        if not isinstance(node, yaml.ScalarNode):
            return value
        is_plain = not node.style
        if isinstance(value, _Expanded):
            return _either_of(str(value)) if is_plain else str(value)
        if value is None or isinstance(value, str) or not is_plain:
            return value
        return Plain(str(node.value), value)


_Loader.add_constructor("tag:yaml.org,2002:value", lambda _, node: node.value)  # `=`


class _TabLoader(_Loader):
    """Takes its events from libyaml, for which a tab after a value is white space."""

    def __init__(self, text: str) -> None:
        super().__init__("")
        events = yaml.CSafeLoader(text)
        for name in ("check_event", "peek_event", "get_event"):
            setattr(self, name, getattr(events, name))


def parse_yaml(text: str, variables: Variables | None = None) -> Any:
    """Return the value of a YAML text.

    Args:
        variables: expands the text; None leaves it as it is.

    Raises: ValueError with the error and its place, but without parts of the text.
    """
    expansions: dict[str, str] = {}
    if variables is not None:
        text = _with_placeholders(text, variables, expansions)
    try:
        try:
            return _loaded(_Loader(text), expansions)
        except ScannerError:
            # libyaml is not the first choice, because it refuses some valid texts.
            if "\t" not in text or not yaml.__with_libyaml__:
                raise
        return _loaded(_TabLoader(text), expansions)
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark
        where = f"line {mark.line + 1}, column {mark.column + 1}: " if mark else ""
        problem = str(error.problem)
        uncited = next(filter(problem.startswith, _QUOTING_ERRORS), problem)
        raise ValueError(where + uncited) from None
    except yaml.YAMLError as error:
        raise ValueError(" ".join(str(error).split())) from None
    except RecursionError:
        raise ValueError("it is nested too deeply") from None


def _loaded(loader: Any, expansions: Mapping[str, str]) -> Any:
    """Return the first document; further ones must be empty."""
    loader.expansions = expansions
    try:
        first = loader.get_data() if loader.check_data() else None
        while loader.check_data():
            mark = loader.peek_event().start_mark
            if loader.get_data() is not None:
                raise ConstructorError(problem="a second document", problem_mark=mark)
        return first
    finally:
        loader.dispose()


def parse_scalar(text: str) -> Any:
    """Parse a command-line flag's value, treating YAML syntax in it as plain text."""
    return parse_yaml("${it}", Variables({"it": text})) or text


def _with_placeholders(
    text: str, variables: Variables, expansions: dict[str, str]
) -> str:
    """Return the text with a placeholder for each `${NAME}` reference.

    A reference that is alone on its line, and whose value is a YAML mapping, is
    replaced by that mapping instead.
    """
    unused = next(chr(code) for code in _PRIVATE if chr(code) not in text)

    def mark_of(value: str) -> str:
        mark = f"{unused}{len(expansions)}{unused}"
        expansions[mark] = value
        return mark

    def part_of(line: re.Match[str]) -> str:
        value = expansions.get(line[2], "")
        return line[1] + value if isinstance(_parsed(value), dict) else line[0]

    return _PLACEHOLDER_LINE.sub(part_of, variables.expand(text, mark_of))


def _either_of(text: str) -> str:
    """Return a variable's text; as `Plain` if it parses as a YAML list or mapping."""
    parsed = _parsed(text)
    return Plain(text, parsed) if isinstance(parsed, dict | list) else text


def _parsed(text: str) -> Any:
    try:
        return parse_yaml(text)
    except ValueError:
        return None
