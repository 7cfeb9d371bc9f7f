"""Arithmetic of templates: loose conversions, 64-bit integers, exact decimals."""

import math
import re
from collections.abc import Callable
from decimal import ROUND_HALF_UP, Context, Decimal, Overflow
from functools import reduce

from loki_py.base.time_units import NS_PER_S
from loki_py.logql.literals import (
    TextInvalid,
    parse_float,
    parse_go_duration,
    parse_size,
    print_float,
)
from loki_py.logql.template.errors import CallFailed
from loki_py.logql.template.signatures import Signature
from loki_py.logql.template.values import Value

DECIMAL = Context(prec=700, rounding=ROUND_HALF_UP)
"""A decimal context precise enough to divide the largest float by the smallest."""
_DECIMAL_TEXT = re.compile(r"([-+]?[0-9]*)\.[0-9]*")
_INT_TEXT = re.compile(
    r"[-+]?(?:0[xX](?:_?[0-9a-fA-F])+|0[bB](?:_?[01])+|0[oO]?(?:_?[0-7])+"
    r"|0|[1-9](?:_?[0-9])*)"
)
_OCTAL_TEXT = re.compile(r"[-+]?0(?:_?[0-7])+")
_INT_CHARS_MAX = 160
"""The maximum length of an integer's text: fits 64 binary digits with underscores."""

_QUOTIENT_STEP = Decimal(1).scaleb(-16)
"""The precision to which quotients are rounded: sixteen decimal places."""


def wrapped(value: int) -> int:
    """Wrap the value around to the range of a signed 64-bit integer."""
    return (value + 2**63) % 2**64 - 2**63


def to_int(value: Value) -> int:
    """Return a value as an integer; 0 if it is not a number."""
    match value:
        case bool() | int():
            return wrapped(int(value))
        case float():
            return int(value) if abs(value) < 2**63 else -(2**63)
        case str():
            return _int_of_text(value)
        case _:
            return 0


def _int_of_text(text: str) -> int:
    """Return the whole part of a decimal number, or a Go integer, or 0.

    As in Go source code, a leading zero means octal.
    """
    decimal = _DECIMAL_TEXT.fullmatch(text)
    digits = text if decimal is None else decimal[1]
    if _INT_TEXT.fullmatch(digits) is None or len(digits) > _INT_CHARS_MAX:
        return 0
    base = 8 if _OCTAL_TEXT.fullmatch(digits) else 0
    whole = int(digits.replace("_", ""), base)
    return whole if -(2**63) <= whole < 2**63 else 0


def to_float(value: Value) -> float:
    """Return a value as a float; 0 if it is not a number."""
    if not isinstance(value, str):
        return float(value) if isinstance(value, int | float) else 0.0
    try:
        return parse_float(value)
    except TextInvalid:
        return 0.0


def divided(left: int, right: int) -> int:
    """Return the quotient, rounded towards zero."""
    if right == 0:
        raise CallFailed("runtime error: integer divide by zero")
    quotient = abs(left) // abs(right)
    return wrapped(quotient if (left < 0) == (right < 0) else -quotient)


def remainder(left: int, right: int) -> int:
    """Return the remainder of `divided`, with the sign of `left`."""
    return left - divided(left, right) * right


def decimal_fold(
    values: list[Value], step: Callable[[Decimal, Decimal], Decimal]
) -> float:
    """Left-fold the values with `step` in decimal arithmetic, to avoid float error."""
    numbers = [to_float(value) for value in values]
    for number in numbers:
        if not math.isfinite(number):
            raise CallFailed(f"Cannot create a Decimal from {print_float(number)}")
    return float(reduce(step, map(Decimal, map(repr, numbers))))


def decimal_multiply(left: Decimal, right: Decimal) -> Decimal:
    try:
        return DECIMAL.multiply(left, right)
    except Overflow:
        return Decimal(0)


def decimal_divide(left: Decimal, right: Decimal) -> Decimal:
    if right == 0:
        raise CallFailed("decimal division by 0")
    try:
        quotient = DECIMAL.divide(left, right)
    except Overflow:
        raise CallFailed("decimal division overflows") from None
    if quotient.adjusted() - _QUOTIENT_STEP.adjusted() >= DECIMAL.prec:
        return quotient  # so large that it has no digits to round
    return DECIMAL.quantize(quotient, _QUOTIENT_STEP)


def rounded(value: float, places: int, round_on: float = 0.5, *_: float) -> float:
    """Round to `places` digits: up if the remainder reaches `round_on`, else down."""
    scale = math.pow(10, max(min(places, 300), -300))
    scaled = scale * value
    if not math.isfinite(scaled):
        return value
    rest = math.modf(scaled)[0]
    whole = math.ceil(scaled) if rest >= round_on else math.floor(scaled)
    return whole / scale


def _sum(*values: Value) -> int:
    return wrapped(sum(map(to_int, values)))


def _product(*values: Value) -> int:
    return reduce(lambda left, right: wrapped(left * right), map(to_int, values))


FUNCTIONS = {
    "int": Signature("a", to_int),
    "float64": Signature("a", to_float),
    "add": Signature("*a", _sum),
    "sub": Signature("aa", lambda left, right: wrapped(to_int(left) - to_int(right))),
    "mul": Signature("a*a", _product),
    "div": Signature("aa", lambda left, right: divided(to_int(left), to_int(right))),
    "mod": Signature("aa", lambda left, right: remainder(to_int(left), to_int(right))),
    "addf": Signature("*a", lambda *v: decimal_fold([0, *v], DECIMAL.add)),
    "subf": Signature("a*a", lambda *v: decimal_fold([*v], DECIMAL.subtract)),
    "mulf": Signature("a*a", lambda *v: decimal_fold([*v], decimal_multiply)),
    "divf": Signature("a*a", lambda *v: decimal_fold([*v], decimal_divide)),
    "max": Signature("a*a", lambda *values: max(map(to_int, values))),
    "min": Signature("a*a", lambda *values: min(map(to_int, values))),
    "maxf": Signature("a*a", lambda *values: max(map(to_float, values))),
    "minf": Signature("a*a", lambda *values: min(map(to_float, values))),
    "ceil": Signature("a", lambda value: -(-to_float(value) // 1.0)),
    "floor": Signature("a", lambda value: to_float(value) // 1.0),
    "round": Signature("ai*f", lambda value, *rest: rounded(to_float(value), *rest)),
    "bytes": Signature("s", parse_size),
    "duration": Signature("s", lambda text: parse_go_duration(text) / NS_PER_S),
    "duration_seconds": Signature("s", lambda text: parse_go_duration(text) / NS_PER_S),
}
