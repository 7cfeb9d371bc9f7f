"""Unquoted YAML scalars, which can be read as strings or as typed values.

Only the setting decides which is meant: 29 is a string as a tenant, and a number as a
port.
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
        """Return the text with the value that YAML reads."""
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
