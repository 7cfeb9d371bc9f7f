"""Go's fmt.Sprintf over template values."""

import math
import re
from collections.abc import Iterator
from dataclasses import dataclass

from loki_py.logql.literals import print_float
from loki_py.logql.template.bounds import collected
from loki_py.logql.template.errors import CallFailed
from loki_py.logql.template.utf8 import raw
from loki_py.logql.template.values import PRINTED_BY_NAME, Value, shown, type_name
from loki_py.model.labels import quote

WIDTH_MAX = 10_000
"""The maximum width and precision; larger values would only waste memory."""

_VERB = re.compile(
    r"%(?P<flags>[-+# 0]*)(?P<width>\*|[0-9]*)(?:\.(?P<precision>\*|[0-9]*))?"
    r"(?P<verb>.?)",
    re.DOTALL,
)
_INT_BASES = {"d": "d", "b": "b", "o": "o", "x": "x", "X": "X", "O": "o"}


@dataclass(frozen=True, slots=True)
class _Spec:
    """Flags, width and precision of one verb."""

    flags: str
    width: int | None
    precision: int | None

    def signed(self, text: str) -> str:
        """Return a number, padded, with the sign that the flags ask for."""
        sign = "+" if "+" in self.flags else " " if " " in self.flags else ""
        return self.padded(text if text[0] == "-" else sign + text, is_number=True)

    def padded(self, text: str, *, is_number: bool = False) -> str:
        if self.width is None or len(text) >= self.width:
            return text
        if "-" in self.flags:
            return text.ljust(self.width)
        if "0" in self.flags:
            sign = text[:1] if is_number and text[:1] in set("+-") else ""
            return sign + text[len(sign) :].rjust(self.width - len(sign), "0")
        return text.rjust(self.width)


def sprintf(layout: str, *values: Value) -> str:
    """Return the layout with its verbs replaced by the values.

    Formatting errors do not raise; they appear in the output, as in `%!d(string=x)`.

    Raises: CallFailed if a width exceeds WIDTH_MAX or the result is too long.
    """
    return collected(_parts(layout, list(values)))


def _parts(layout: str, arguments: list[Value]) -> Iterator[str]:
    at = 0
    for match in _VERB.finditer(layout):
        yield layout[at : match.start()]
        at = match.end()
        yield _formatted(match, arguments)
    yield layout[at:]
    if arguments:
        yield f"%!(EXTRA {collected(map(_typed, arguments), ', ')})"


def _formatted(match: re.Match[str], arguments: list[Value]) -> str:
    verb = match["verb"]
    if not verb:
        return "%!(NOVERB)"
    if verb == "%":
        return "%"
    width = _size(match["width"], arguments)
    precision = None
    if match["precision"] is not None:
        precision = _size(match["precision"] or "0", arguments)
    flags = match["flags"]
    if width is not None and width < 0:
        flags, width = flags + "-", -width
    if not arguments:
        return f"%!{verb}(MISSING)"
    return _verb(verb, _Spec(flags, width, precision), arguments.pop(0))


def _size(text: str, arguments: list[Value]) -> int | None:
    if text == "*":
        value = arguments.pop(0) if arguments else None
        size = value if isinstance(value, int) else None
    else:
        size = int(text[:9]) if text else None
    if size is not None and abs(size) > WIDTH_MAX:
        raise CallFailed(f"width {size} is beyond {WIDTH_MAX}")
    return size


def _verb(verb: str, spec: _Spec, value: Value) -> str:
    if verb == "T":
        return spec.padded(type_name(value))
    if value is None:
        return spec.padded("<nil>" if verb == "v" else f"%!{verb}(<nil>)")
    if isinstance(value, PRINTED_BY_NAME) and verb in "vsqxX":
        return _string("s" if verb == "v" else verb, spec, shown(value))
    if isinstance(value, str):
        return _string(verb, spec, value)
    if isinstance(value, float):
        return _float(verb, spec, value)
    if isinstance(value, bool):
        return spec.padded(shown(value)) if verb in "tv" else _bad(verb, value)
    if isinstance(value, int):
        return _int(verb, spec, value)
    if isinstance(value, list | dict) and verb != "v":
        return _each(verb, spec, value)
    return _string("s", spec, shown(value)) if verb in "vs" else _bad(verb, value)


def _each(verb: str, spec: _Spec, value: Value) -> str:
    if isinstance(value, list):
        return f"[{collected((_verb(verb, spec, item) for item in value), ' ')}]"
    pairs = (
        f"{_verb(verb, spec, key)}:{_verb(verb, spec, value[key])}"
        for key in sorted(value)
    )
    return f"map[{collected(pairs, ' ')}]"


def _int(verb: str, spec: _Spec, value: int) -> str:
    base = _INT_BASES.get("d" if verb == "v" else verb)
    if base is not None:
        digits = format(abs(value), base).zfill(spec.precision or 0)
        prefix = "0o" if verb == "O" else ""
        if "#" in spec.flags:
            prefix = {"x": "0x", "X": "0X", "o": "0", "b": "0b"}.get(verb, "")
        return spec.signed(("-" if value < 0 else "") + prefix + digits)
    if verb in "cqU":
        return spec.padded(_rune(verb, value))
    return _bad(verb, value)


def _rune(verb: str, value: int) -> str:
    if verb == "U":
        return f"U+{value:04X}"
    is_char = 0 <= value <= 0x10FFFF and not 0xD800 <= value <= 0xDFFF
    char = chr(value) if is_char else "\ufffd"
    if verb == "c":
        return char
    inner = quote(char)[1:-1]
    return "'" + inner.replace('\\"', '"').replace("'", "\\'") + "'"


def _float(verb: str, spec: _Spec, value: float) -> str:
    precision = spec.precision
    if verb not in "vgGeEfF":
        return _bad(verb, value)
    if not math.isfinite(value):
        plain = _Spec(spec.flags.replace("0", ""), spec.width, None)
        return plain.padded(print_float(value))
    if verb in "eEfF":
        text = f"{value:.{6 if precision is None else precision}{verb}}"
    elif precision is None:
        text = print_float(value)
    else:
        text = f"{value:.{precision or 1}g}"
    return spec.signed(text.upper() if verb == "G" else text)


def _string(verb: str, spec: _Spec, value: str) -> str:
    if verb in "xX":
        data = raw(value)[: spec.precision]
        text = data.hex(" ") if " " in spec.flags else data.hex()
        return spec.padded(text if verb == "x" else text.upper())
    cut = value if spec.precision is None else value[: spec.precision]
    if verb == "q" or (verb == "v" and "#" in spec.flags):
        if "#" in spec.flags and "`" not in cut and verb == "q":
            return spec.padded(f"`{cut}`")
        return spec.padded(quote(cut))
    return spec.padded(cut) if verb in "vs" else _bad(verb, value)


def _bad(verb: str, value: Value) -> str:
    return f"%!{verb}({_typed(value)})"


def _typed(value: Value) -> str:
    return "<nil>" if value is None else f"{type_name(value)}={shown(value)}"
