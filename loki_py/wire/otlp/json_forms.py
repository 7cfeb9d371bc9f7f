"""The messages of OTLP JSON, in every form that protobuf's JSON mapping allows.

Exporters write names in lowerCamelCase and plain numbers, which msgspec decodes
directly. Other bodies are read value by value, by reader functions in the type
annotations of the message classes. The readers accept snake_case field names, numbers
as strings or with exponents, names of enum values, standard and URL-safe base64, and
null.

Unknown members are ignored, as OTLP demands. But a request is refused if lines would be
lost silently: if a log record, its body or an enclosing object has only unknown
members, or if an enclosing object has an unknown array of objects in place of its own.

Pure.
"""

import base64
import math
import re
from collections.abc import Callable, Mapping
from decimal import Decimal, InvalidOperation
from functools import cache, partial
from typing import Annotated, Any, cast, get_args, get_origin

import msgspec

from loki_py.errors import ValidationFailed
from loki_py.wire.label_text import check_count

type Reader = Callable[[Any], Any]

OBJECTS_MAX = 1_000_000
"""The maximum number of objects to read value by value; braces in strings count too."""
NUMBER_CHARS_MAX = 1_000
"""The maximum length of a number that is written as a string."""
SHOWN_CHARS_MAX = 40
"""Errors quote at most this many characters of an invalid value."""

_NUMBER = re.compile(r"-?[0-9]+(?:\.[0-9]+)?(?:[eE][+-]?[0-9]{1,9})?")
_HEX_DIGITS = re.compile("[0-9a-fA-F]*")
_TYPES = {dict: "object", list: "array", Decimal: "float", type(None): "null"}
_NOT_FINITE = {"NaN": math.nan, "Infinity": math.inf, "-Infinity": -math.inf}
_LEVELS = ("TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL")
_SEVERITIES = {
    f"SEVERITY_NUMBER_{level}{step or ''}": 4 * position + max(step, 1)
    for position, level in enumerate(_LEVELS)
    for step in (0, 2, 3, 4)
}


class _InvalidValue(Exception):
    """A value does not fit its field. Each caller prepends its part of the path."""

    place = ""


def _shown(value: Any) -> str:
    text = str(value)
    short = len(text) <= SHOWN_CHARS_MAX
    return text if short else text[: SHOWN_CHARS_MAX - 1] + "…"


def _checked(value: Any, wanted: type, name: str) -> Any:
    if type(value) is not wanted:
        found = _TYPES.get(type(value), type(value).__name__)
        raise _InvalidValue(f"Expected `{name}`, got `{found}`")
    return value


def _number_of(value: Any, wanted: str) -> int | Decimal:
    """Parse a number that is given as a JSON number or as a string."""
    if type(value) is int or type(value) is Decimal:
        return value
    if len(_checked(value, str, wanted)) <= NUMBER_CHARS_MAX:  # noqa: SIM102
        if _NUMBER.fullmatch(value):
            return Decimal(value)
    raise _InvalidValue(f"Expected `{wanted}`, got {_shown(value)!r}")


def _integer(low: int, high: int, *, largest: int | None = None) -> Reader:
    """Return a reader of integers in [low, high] that clamps them to `largest`."""

    def read(value: Any) -> int:
        number = _number_of(value, "int")
        if not low <= number <= high:
            raise _InvalidValue(
                f"Expected `int` from {low} to {high}, got {_shown(value)}"
            )
        if number != int(number):
            raise _InvalidValue(f"Expected `int`, got {_shown(value)}")
        return int(number) if largest is None else min(int(number), largest)

    return read


def _severity(value: Any) -> int:
    """Return a severity; an unknown name is ignored, like an unknown member."""
    if type(value) is str and not _NUMBER.fullmatch(value[:NUMBER_CHARS_MAX]):
        return _SEVERITIES.get(value, 0)
    return int(_int32(value))


def _double(value: Any) -> float:
    if type(value) is str and value in _NOT_FINITE:
        return _NOT_FINITE[value]
    number = float(Decimal(_number_of(value, "float")))
    if math.isinf(number):
        raise _InvalidValue(
            f"Expected `float`, got {_shown(value)}, which is too large"
        )
    return number


def _bytes(value: Any) -> bytes:
    text = _checked(value, str, "str").rstrip("=").replace("-", "+").replace("_", "/")
    try:
        return base64.b64decode(text + "=" * (-len(text) % 4), validate=True)
    except ValueError:
        raise _InvalidValue(f"Expected base64, got {_shown(value)!r}") from None


def _hex(digits_count: int) -> Reader:
    def read(value: Any) -> str:
        digits: str = _checked(value, str, "str")
        if len(digits) in {0, digits_count} and _HEX_DIGITS.fullmatch(digits):
            return digits
        raise _InvalidValue(
            f"Expected {digits_count} hexadecimal digits, got {_shown(value)!r}"
        )

    return read


def _decimal(text: str) -> Decimal:
    try:
        return Decimal(text)
    except InvalidOperation:
        raise _InvalidValue(f"Number out of range: {_shown(text)}") from None


_int32 = _integer(-(2**31), 2**31 - 1)
_Time = Annotated[int | str, _integer(0, 2**64 - 1, largest=2**63 - 1)]
_Uint32 = Annotated[int, msgspec.Meta(ge=0, lt=2**32), _integer(0, 2**32 - 1)]
_Severity = Annotated[int, msgspec.Meta(ge=-(2**31), lt=2**31), _severity]


class _Message(msgspec.Struct, gc=False, forbid_unknown_fields=True, rename="camel"):
    """The base class of OTLP messages; fields are named as in the .proto files."""


class Value(_Message):
    string_value: str | None = None
    bool_value: bool | None = None
    int_value: Annotated[int | str, _integer(-(2**63), 2**64 - 1)] | None = None
    double_value: Annotated[float, _double] | None = None
    array_value: _Array | None = None
    kvlist_value: _Map | None = None
    bytes_value: Annotated[bytes, _bytes] | None = None


class Attribute(_Message):
    key: str = ""
    value: Value | None = None


class _Array(_Message):
    values: list[Value | None] | None = None


class _Map(_Message):
    values: list[Attribute] | None = None


class _Body(Value):
    pass


class LogRecord(_Message):
    time_unix_nano: _Time | None = None
    observed_time_unix_nano: _Time | None = None
    severity_number: _Severity | None = None
    severity_text: str | None = None
    body: _Body | None = None
    attributes: list[Attribute] | None = None
    dropped_attributes_count: _Uint32 | None = None
    flags: _Uint32 | None = None
    trace_id: Annotated[str, _hex(32)] | None = None
    span_id: Annotated[str, _hex(16)] | None = None
    event_name: str | None = None


class _Scope(_Message):
    name: str | None = None
    version: str | None = None
    attributes: list[Attribute] | None = None
    dropped_attributes_count: _Uint32 | None = None


class _ScopeLogs(_Message):
    scope: _Scope | None = None
    log_records: list[LogRecord] | None = None
    schema_url: str | None = None


class _Resource(_Message):
    attributes: list[Attribute] | None = None
    dropped_attributes_count: _Uint32 | None = None
    entity_refs: Annotated[list[dict[str, Any]], lambda _ignored: None] | None = None


class _ResourceLogs(_Message):
    resource: _Resource | None = None
    scope_logs: list[_ScopeLogs] | None = None
    schema_url: str | None = None


class Request(_Message):
    resource_logs: list[_ResourceLogs] | None = None


_LIST_OF: Mapping[type, str] = {
    Request: "resource_logs",
    _ResourceLogs: "scope_logs",
    _ScopeLogs: "log_records",
}
_LINE_CONTAINERS = (Request, _ResourceLogs, _ScopeLogs, LogRecord, _Body)
_DECODER = msgspec.json.Decoder(float_hook=_decimal)
_USUAL_NAMES = {
    name.encode(): f'"{usual}":'.encode()
    for kind in _LINE_CONTAINERS
    for name, usual in zip(
        kind.__struct_fields__, kind.__struct_encode_fields__, strict=True
    )
    if name != usual
}
# Matches a snake_case name in quotes, followed by a colon. It cannot match inside a
# JSON string, because quotes are escaped there.
_ORIGINAL_NAME = re.compile(rb'(?<!\\)"(' + b"|".join(_USUAL_NAMES) + rb')"[ \t\r\n]*:')


def with_usual_names(body: bytes) -> bytes:
    """Convert the snake_case names of the .proto files to lowerCamelCase.

    Most bodies that msgspec cannot decode directly fail only because of these names.
    After the conversion, they need not be read value by value.
    """
    return _ORIGINAL_NAME.sub(lambda found: _USUAL_NAMES[found[1]], body)


def read_request(body: bytes) -> Request:
    """Return the request in a body of any form, read value by value.

    Raises: ValidationFailed with the path of the invalid value; BodyTooLarge;
    msgspec.DecodeError and UnicodeDecodeError if it is not JSON.
    """
    check_count(body.count(b"{"), what="objects", count_max=OBJECTS_MAX)
    try:
        return cast("Request", _read_message(Request, _DECODER.decode(body)))
    except _InvalidValue as error:
        place = f" - at `${error.place}`" if error.place else ""
        raise ValidationFailed(f"json: {error}{place}") from None


def _read_message(kind: type, value: Any) -> Any:
    fields, found = _fields_of(kind), {}
    for given, member in _checked(value, dict, "object").items():
        if member is not None and given in fields:
            name, read = fields[given]
            try:
                found[name] = read(member)
            except _InvalidValue as error:
                error.place = f".{given}{error.place}"
                raise
    if value and kind in _LINE_CONTAINERS and fields.keys().isdisjoint(value):
        names = ", ".join(f"`{_shown(name)}`" for name in list(value)[:5])
        known = ", ".join(f"`{name}`" for name in sorted(fields) if "_" not in name)
        raise _InvalidValue(f"Object contains only unknown fields, {names}; of {known}")
    if (own := _LIST_OF.get(kind)) and not found.get(own):
        for given in value.keys() - fields.keys():
            if isinstance(items := value[given], list) and dict in map(type, items):
                usual = _USUAL_NAMES[own.encode()].decode().strip('":')
                raise _InvalidValue(
                    f"Object has `{_shown(given)}` instead of `{usual}`"
                )
    return kind(**found)


def _read_list(read: Reader, value: Any) -> list[Any]:
    items: list[Any] = []
    for item in _checked(value, list, "array"):
        try:
            items.append(read(item))
        except _InvalidValue as error:
            error.place = f"[{len(items)}]{error.place}"
            raise
    return items


@cache
def _fields_of(kind: type) -> Mapping[str, tuple[str, Reader]]:
    """Map each field's snake_case and camelCase names to its attribute and reader."""
    return {
        given: (field.name, _reader_of(field.type))
        for field in msgspec.structs.fields(kind)
        for given in (field.name, field.encode_name)
    }


def _reader_of(kind: Any) -> Reader:
    origin, arguments = get_origin(kind), get_args(kind)
    if origin is Annotated:
        return cast("Reader", arguments[-1])
    if origin is list:
        read = _reader_of(item := arguments[0])
        if get_args(item):  # items may be null
            return partial(_read_list, lambda v: None if v is None else read(v))
        return partial(_read_list, read)
    if arguments:  # `X | None`
        return _reader_of(arguments[0])
    if issubclass(kind, _Message):
        return partial(_read_message, kind)
    return lambda value: _checked(value, kind, kind.__name__)
