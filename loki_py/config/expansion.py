"""Replace `${NAME}` and escapes in a configuration file, as `--config.expand-env` does.

Pure.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase

_ARGUMENT = r"(?:\$\{[^{}]*\}|[^}])*+"
"""Any text up to the closing brace, with references one level deep."""

_OPERATOR = r":[-=?+]|:|[-=]|##?|%%?|/[/#%]?|,,?|\^\^?"
REFERENCE = re.compile(rf"\$\{{(#?\w+)(?:({_OPERATOR})({_ARGUMENT}))?\}}")
ESCAPE = re.compile(r"\$\$(?!\{)|\\[\\/]")
"""The pairs that stand for their second character."""

_PARTS = re.compile(rf"{REFERENCE.pattern}|\$\$\{{|{ESCAPE.pattern}")
_RANGE = re.compile(r"(\d{1,9}):(\d{1,9})")
_SLASH = re.compile(r"(?<!\\)/")


@dataclass(frozen=True, slots=True)
class Variables:
    """The variables of the environment."""

    values: Mapping[str, str]

    def expand(self, text: str, mark: Callable[[str], str] = str) -> str:
        """Return the text with `mark(value)` in place of each reference."""

        def replacement(found: re.Match[str]) -> str:
            if found[1]:
                return mark(self._value_of(found[1], found[2] or "", found[3] or ""))
            return found[0][1:]

        return _PARTS.sub(replacement, text)

    def _value_of(self, name: str, operator: str, argument: str) -> str:
        value = self.values.get(name.removeprefix("#"), "")
        if name[0] == "#":
            return str(len(value.encode(errors="replace")))
        if "${" in argument:
            argument = REFERENCE.sub(lambda inner: self.expand(inner[0]), argument)
        if operator == ":" and (part := _RANGE.fullmatch(argument)):
            return value[int(part[1]) :][: int(part[2])]
        match operator[:1]:
            case "," | "^":
                end = 1 if len(operator) == 1 else len(value)
                change = str.lower if operator[0] == "," else str.upper
                return change(value[:end]) + value[end:]
            case "#" | "%":
                return _trimmed(value, operator, argument)
            case "/":
                old, new, *_ = *_SLASH.split(argument, maxsplit=1), ""
                return _replaced(value, operator, _unescaped(old), _unescaped(new))
        return value or argument


def _unescaped(text: str) -> str:
    return ESCAPE.sub(lambda found: found[0][1:], text)


def _trimmed(value: str, operator: str, pattern: str) -> str:
    """Remove a prefix (`#`) or a suffix (`%`); the longest if the sign is doubled."""
    sizes = range(1, len(value) + 1)
    for size in reversed(sizes) if len(operator) == 2 else sizes:
        if operator[0] == "#" and fnmatchcase(value[:size], pattern):
            return value[size:]
        if operator[0] == "%" and fnmatchcase(value[-size:], pattern):
            return value[:-size]
    return value


def _replaced(value: str, operator: str, old: str, new: str) -> str:
    if operator == "/#":
        return new + value.removeprefix(old) if value.startswith(old) else value
    if operator == "/%":
        return value.removesuffix(old) + new if value.endswith(old) else value
    return value.replace(old, new, -1 if operator == "//" else 1)
