"""Unquoted YAML scalars, which can be read as strings or as typed values.

The type of the setting decides: `29` is a string if it names a tenant, and a number if
it is a port.
"""

from typing import Any, Self


class Plain(str):
    """An unquoted scalar that YAML reads as a number, a date or the like.

    Attributes:
        value: the value that YAML reads.
    """

    __slots__ = ("value",)

    value: Any

    def __new__(cls, text: str, value: Any) -> Self:
        """Create a string with the original text that also carries the parsed value."""
        plain = super().__new__(cls, text)
        plain.value = value
        return plain

    def __getnewargs__(self) -> tuple[str, Any]:  # type: ignore[override]
        return str(self), self.value


def value_of(given: Any) -> Any:
    """Return the value that YAML reads, for settings that are not strings."""
    return given.value if isinstance(given, Plain) else given


def text_of(given: Any) -> Any:
    """Return the scalar as it was written, for settings that are strings."""
    return str(given) if isinstance(given, Plain) else given


def is_false(given: Any) -> bool:
    """Return whether a boolean is false, in a file or by a flag or a variable."""
    return value_of(given) is False or str(given).lower() in {"false", "no", "off"}
