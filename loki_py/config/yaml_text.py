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

from loki_py.config.scalars import Plain

# These PyYAML errors repeat part of the input, which may be an unquoted secret.
_QUOTING_ERRORS = (
    "could not determine a constructor for the tag",
    "duplicate tag handle",
    "found duplicate anchor",
    "found undefined alias",
    "found undefined tag handle",
)

REFERENCE = re.compile(r"\$(\$\{)|\$\{(\w+)(?::?[-=]([^}]*)|:([^}]*))?\}")
_REFERENCE_LINE = re.compile(rf"^([ \t]*)({REFERENCE.pattern})[ \t]*$", re.MULTILINE)

_PRIVATE = range(0xE000, 0xF900)
"""Unicode's private-use characters; they have no special meaning in any YAML scalar."""

_PLACEHOLDER = re.compile(f"([{chr(_PRIVATE[0])}-{chr(_PRIVATE[-1])}])[0-9]+\\1")
"""Matches the placeholder that stands in for a `${NAME}` while the YAML is parsed."""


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
        except (ArithmeticError, AttributeError, LookupError, TypeError, ValueError):
            raise ConstructorError(
                problem="not a value of its type", problem_mark=node.start_mark
            ) from None
        if not isinstance(node, yaml.ScalarNode):
            return value
        is_plain = node.style is None
        if isinstance(value, _Expanded):
            return _either_of(str(value)) if is_plain else str(value)
        if value is None or isinstance(value, str) or not is_plain:
            return value
        return Plain(str(node.value), value)


def parse_yaml(text: str, environment: Mapping[str, str] | None = None) -> Any:
    """Return the value of a YAML text.

    Args:
        environment: values for `${NAME}`, `${NAME:default}` and `${NAME:-default}`. A
            name that is neither set nor has a default becomes empty, as in Loki;
            `$${` stands for `${`. None leaves the text as it is.

    Raises: ValueError with the error and its place, but without parts of the text.
    """
    expansions: dict[str, str] = {}
    if environment is not None:
        text = _with_placeholders(text, environment, expansions)
    try:
        loader = _Loader(text)
        loader.expansions = expansions
        try:
            return loader.get_single_data()
        finally:
            loader.dispose()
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


def parse_scalar(text: str) -> Any:
    """Parse a command-line flag's value, treating YAML syntax in it as plain text."""
    return parse_yaml("${it}", {"it": text})


def _with_placeholders(
    text: str, environment: Mapping[str, str], expansions: dict[str, str]
) -> str:
    """Return the text with a placeholder for each `${NAME}` reference.

    If a reference is alone on its line and its value is a YAML mapping, the mapping is
    inserted directly instead.
    """

    def value_of(found: re.Match[str], first: int = 0) -> str:
        if found[first + 1]:
            return found[first + 1]
        default = found[first + 3] or found[first + 4]
        return environment.get(found[first + 2]) or default or ""

    def part_of(found: re.Match[str]) -> str:
        value = value_of(found, first=2)
        return found[1] + value if isinstance(_parsed(value), dict) else found[0]

    def mark_of(found: re.Match[str]) -> str:
        mark = f"{unused}{len(expansions)}{unused}"
        expansions[mark] = value_of(found)
        return mark

    unused = next(chr(code) for code in _PRIVATE if chr(code) not in text)

    return REFERENCE.sub(mark_of, _REFERENCE_LINE.sub(part_of, text))


def _either_of(text: str) -> str:
    """Return a variable's text; as `Plain` if it parses as a YAML list or mapping."""
    parsed = _parsed(text)
    return Plain(text, parsed) if isinstance(parsed, dict | list) else text


def _parsed(text: str) -> Any:
    try:
        return parse_yaml(text)
    except ValueError:
        return None
