"""Messages about invalid settings, which never show a secret.

These messages reach the log and the console, and a secret can easily end up in the
wrong key or in a URL.
"""

import difflib
import re
from collections.abc import Collection, Iterable

from loki_py.config.scalars import value_of

PAGE = "docs/reference/configuration.md"

SHOWN_CHARS_MAX = 100
"""The longest string that a message shows; for longer strings it shows the type."""

_SHOWN_BITS_MAX = 64

_CREDENTIALS = re.compile("://.*@", re.DOTALL)


class WrongValue(ValueError):
    """A value that cannot be used.

    Attributes:
        redacted: the message without the value, which may be a secret.
    """

    def __init__(self, text: str, value: object) -> None:
        super().__init__(f"{text}: {shown(value)}")
        self.redacted = f"{text}: {kind_of(value)}"


def shown(value: object) -> str:
    """Return the value as a message may show it; only its type if it is long."""
    if isinstance(value, str) and len(value) <= SHOWN_CHARS_MAX:
        return without_credentials(repr(value))
    if isinstance(value, int) and value.bit_length() <= _SHOWN_BITS_MAX:
        return repr(value)
    return repr(value) if isinstance(value, float) else kind_of(value)


def kind_of(value: object) -> str:
    """Return the type of a value, which may be shown even if the value is a secret."""
    return type(value_of(value)).__name__


def without_credentials(text: str) -> str:
    """Return the text without the credentials of URLs in it."""
    return _CREDENTIALS.sub("://<secret>@", text)


def unknown_key_message(
    what: str, name: str, known: Collection[str], others: Iterable[str] = ()
) -> str:
    """Return the error for an unknown key or limit, with a suggestion.

    The suggestion is a similar name in the same section, or the same name in another
    section if exactly one section has that name. Any other suggestion would mislead.

    Args:
        known: known names as `section.name`.
        others: more names of the same section, without the section.
    """
    section, _, last = name.rpartition(".")
    prefix = f"{section}." if section else ""
    beside = {
        each[len(prefix) :].partition(".")[0]: None
        for each in known
        if each.startswith(prefix)
    }
    alike = difflib.get_close_matches(last, [*beside, *others], n=1)
    near = [prefix + each for each in alike]
    same = [each for each in known if each.rpartition(".")[2] == last]
    if len(same) == 1:
        near.insert(0, same[0])
    hint = f"the nearest known {what} is {near[0]!r}" if near else f"{PAGE} lists all"
    return without_credentials(f"unknown {what} {name!r}; {hint}")
