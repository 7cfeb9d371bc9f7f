"""Label sets: the identity of a stream."""

import re
from collections.abc import Callable, Iterable, Mapping

import mmh3

from loki_py.errors import CorruptData

NAME_PATTERN = re.compile(r"[a-zA-Z_][a-zA-Z0-9_]*")
_NOT_ALPHANUMERIC = re.compile(r"[^a-zA-Z0-9]+")
_PAIR = re.compile(r'([a-zA-Z_][a-zA-Z0-9_]*)="((?:[^"\\]|\\.)*)"(?:, )?')
_ESCAPE = re.compile(r"\\(?:x[0-9a-f]{2}|u[0-9a-f]{4}|U[0-9a-f]{8}|[abfnrtv\"\\])")
_SHORT = dict(zip('abfnrtv"\\', '\a\b\f\n\r\t\v"\\', strict=True))
_SHORT_ESCAPES = {char: f"\\{letter}" for letter, char in _SHORT.items()}


def _is_printable(text: str) -> bool:
    """Return whether a string needs no escaping, apart from any quotes in it."""
    return text.isascii() and text.isprintable() and "\\" not in text


def quote(text: str) -> str:
    """Return `text` as Go's %q prints it, the form Loki's clients parse.

    Source: Go's strconv.Quote.
    """
    if _is_printable(text) and '"' not in text:
        return f'"{text}"'
    return '"' + "".join(map(_escaped, text)) + '"'


def _escaped(char: str) -> str:
    short = _SHORT_ESCAPES.get(char)
    if short is not None:
        return short
    code = ord(char)
    if code < 0x20 or code == 0x7F:
        return f"\\x{code:02x}"
    if char.isprintable():
        return char
    return f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}"


class LabelSet:
    """An immutable set of label pairs, sorted by name.

    Two streams are the same stream if and only if their tenant and their
    label sets are equal; input order and spacing never matter.

    A process may hold a million label sets. So each attribute is computed from the
    others on first access, and is a plain slot from then on.

    Attributes:
        pairs: (name, value), sorted by name, names unique, values not empty.
        text: the canonical text, `{a="1", b="2"}`; equal sets have equal texts.
        fingerprint: 64-bit hash of the canonical text, unsigned; it can collide.
        as_dict: the pairs by name; the caller must not change it.
    """

    __slots__ = ("as_dict", "fingerprint", "pairs", "text")

    pairs: tuple[tuple[str, str], ...]
    text: str
    fingerprint: int
    as_dict: dict[str, str]

    def __init__(self, pairs: tuple[tuple[str, str], ...]) -> None:
        self.pairs = pairs

    @classmethod
    def of(cls, labels: Mapping[str, str] | Iterable[tuple[str, str]]) -> LabelSet:
        """Return the label set of `labels`; empty values mean "no label"."""
        # `dict` comes first because checking for it is faster.
        items = labels.items() if isinstance(labels, (dict, Mapping)) else labels
        return cls(tuple(sorted([pair for pair in items if pair[1]])))

    @classmethod
    def of_text(cls, text: str) -> LabelSet:
        """Return the label set for canonical text that we wrote; not validated."""
        labels = cls.__new__(cls)
        labels.text = text
        return labels

    def __getattr__(self, name: str) -> object:
        """Compute an attribute on first use."""
        make = _MAKERS.get(name)
        if make is None:
            raise AttributeError(name)
        made = make(self)
        setattr(self, name, made)
        return made

    def get(self, name: str) -> str:
        """Return the label's value, "" if the label is missing."""
        return self.as_dict.get(name, "")

    def __str__(self) -> str:
        return self.text

    def __repr__(self) -> str:
        return f"LabelSet({self.pairs!r})"

    def __eq__(self, other: object) -> bool:
        if self is other:
            return True
        return isinstance(other, LabelSet) and self.text == other.text

    def __hash__(self) -> int:
        return hash(self.text)

    def __reduce__(self) -> tuple[Callable[[str], LabelSet], tuple[str]]:
        return _of_text, (self.text,)


_of_text = LabelSet.of_text
"""Bound once, so that a pickle of many label sets stores the method once."""


def _text_of(labels: LabelSet) -> str:
    pairs = labels.pairs
    if not pairs:
        return "{}"
    text = "{" + '", '.join(map('="'.join, pairs)) + '"}'
    if _is_printable(text) and text.count('"') == 2 * len(pairs):
        return text
    return "{" + ", ".join([f"{name}={quote(value)}" for name, value in pairs]) + "}"


def _fingerprint_of(labels: LabelSet) -> int:
    low, _ = mmh3.hash64(labels.text.encode(), signed=False)
    return low


def pairs_of_canonical(text: str) -> tuple[tuple[str, str], ...]:
    """Parse canonical text into pairs, without validating it."""
    if "\\" in text:
        return tuple([(m[1], _unescaped(m[2])) for m in _PAIR.finditer(text)])
    # Splitting {a="1", b="2"} at quotes gives names and values in turn, then a `}`.
    parts = text.split('"')
    names = [name[2:-1] for name in parts[2:-1:2]]
    return tuple(zip([parts[0][1:-1], *names], parts[1::2], strict=False))


def _unescaped(value: str) -> str:
    return _ESCAPE.sub(_char_of, value) if "\\" in value else value


def _char_of(escape: re.Match[str]) -> str:
    body = escape[0][1:]
    return _SHORT.get(body) or chr(int(body[1:], 16))


_MAKERS: Mapping[str, Callable[[LabelSet], object]] = {
    "pairs": lambda labels: pairs_of_canonical(labels.text),
    "text": _text_of,
    "fingerprint": _fingerprint_of,
    "as_dict": lambda labels: dict(labels.pairs),
}


def normalized_name(name: str) -> str:
    """Return the label name for an attribute or metadata name, as Loki makes it.

    Each run of characters other than ASCII letters and digits becomes one `_`, except
    for the underscores around a name such as `__name__`.
    """
    if len(name) >= len("____") and name.startswith("__") and name.endswith("__"):
        return f"__{_NOT_ALPHANUMERIC.sub('_', name[2:-2])}__"
    plain = _NOT_ALPHANUMERIC.sub("_", name)
    return f"key_{plain}" if plain[:1].isdigit() else plain


def token_of(tenant: str, labels: LabelSet) -> int:
    """Return a stream's position on the ring, an unsigned 32-bit number.

    The printed label set is hashed, not its pairs as received: clients send
    the same labels in any order, and one stream must have one owner.
    """
    return mmh3.hash(f"{tenant}/{labels.text}".encode(), signed=False)


def labels_of_canonical(text: str) -> LabelSet:
    """Parse and validate the canonical text of a label set.

    Not for input from clients, which may be spaced and ordered freely.

    Raises: CorruptData if the text is not canonical.
    """
    if not (text.startswith("{") and text.endswith("}")):
        raise CorruptData(f"label set {text!r} has no braces")
    labels = LabelSet(pairs_of_canonical(text))
    if labels.text != text:
        raise CorruptData(f"label set {text!r} is not canonical")
    return labels
