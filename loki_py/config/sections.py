"""The base class of all sections of the configuration, and the types of values."""

import re
from collections.abc import Mapping
from decimal import Decimal
from functools import cache
from typing import Annotated, Any, ClassVar, get_args, get_origin

from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    PlainSerializer,
    SecretStr,
    model_validator,
)

from loki_py.config.scalars import text_of, value_of
from loki_py.config.units import (
    parse_bytes,
    parse_duration_ns,
    print_bytes,
    print_duration,
)

_ZERO = re.compile(r"(?:0(?:\.0)?|-[\d.]+)[A-Za-z]{0,2}|")
_FLOAT = re.compile(r"-?\d{1,20}(\.\d{1,20}|(\.\d{0,20})?[eE][-+]?\d{1,2})", re.ASCII)


def _duration_of(value: object) -> int:
    """Return nanoseconds; a number without a unit is nanoseconds, as in Loki."""
    if isinstance(value, int) and not isinstance(value, bool) and value >= 0:
        return value
    return parse_duration_ns(value)


def _signed_duration_of(value: object) -> int:
    if isinstance(value, str) and value.startswith("-"):
        return -_duration_of(value[1:])
    return _duration_of(value)


def _not_zero(duration_ns: int) -> int:
    if not duration_ns:
        raise ValueError("must not be 0")
    return duration_ns


DurationNs = Annotated[
    int,
    BeforeValidator(_duration_of),
    PlainSerializer(print_duration),
]
SignedNs = Annotated[
    int,
    BeforeValidator(_signed_duration_of),
    PlainSerializer(lambda ns: "-" * (ns < 0) + print_duration(abs(ns))),
]
PositiveNs = Annotated[DurationNs, AfterValidator(_not_zero)]
"""A deadline or a period, which cannot be 0."""

SizeBytes = Annotated[int, BeforeValidator(parse_bytes), PlainSerializer(print_bytes)]
Port = Annotated[int, Field(ge=0, le=65_535)]
NonNegativeInt = Annotated[int, Field(ge=0)]
Ratio = Annotated[float, Field(gt=0, le=1)]
Count = Annotated[int, Field(ge=1)]


def _split_commas(value: object) -> object:
    if isinstance(value, str):
        return [part.strip() for part in value.split(",") if part.strip()]
    return value


StringList = Annotated[tuple[str, ...], BeforeValidator(_split_commas)]
"""A list, or a comma-separated string."""

ONE_OR_MANY = BeforeValidator(lambda v: [v] if isinstance(v, str) else v)
HIDDEN = PlainSerializer(lambda value: "<secret>" if value else "")
Secret = Annotated[SecretStr, HIDDEN]

ONLY_SET = PlainSerializer(
    lambda section: section.model_dump(mode="json", by_alias=True, exclude_unset=True)
)
"""Prints only those keys of a section that were set."""


type ZeroMeans = Mapping[str, object]


class Section(BaseModel):
    """A section of the configuration; unknown keys are errors.

    Attributes:
        zero_means: for keys of Loki that may be 0, negative or empty there, the value
            that this stands for here; None for the default.
    """

    zero_means: ClassVar[ZeroMeans] = {}

    # Validators are built on first use, because building an outer section also builds
    # its inner ones. Defaults use `model_construct`, as a normal call would build each
    # section's validator separately.
    model_config = ConfigDict(
        frozen=True,
        extra="forbid",
        validate_by_alias=True,
        validate_by_name=True,
        defer_build=True,
    )

    @model_validator(mode="before")
    @classmethod
    def _read_scalars(cls, given: object) -> object:
        """Read unquoted values as strings if the field is a string."""
        if not isinstance(given, Mapping):
            return given
        kinds = _kinds_of(cls)
        read = {key: _read_as(kinds.get(key), value) for key, value in given.items()}
        for key, meaning in cls.zero_means.items():
            if key in read and _ZERO.fullmatch(str(read[key])):
                del read[key]
                read |= {} if meaning is None else {key: meaning}
        return read


@cache
def _kinds_of(section: type[Section]) -> Mapping[str, Any]:
    """Return the type of each key, by its name in files and by the field's name."""
    return {
        key: field.annotation
        for name, field in section.model_fields.items()
        for key in (name, field.alias or name)
    }


def _read_as(kind: Any, given: Any) -> Any:
    """Read unquoted YAML scalars as text if `kind` is a string type, else as values.

    The items of lists and mappings are converted recursively.
    """
    parts = get_args(kind)
    if get_origin(kind) is Annotated:
        return _read_as(parts[0], given)
    value = value_of(given)
    if isinstance(value, list) and parts[1:] in {(), (...,)}:
        return [_read_as(parts[0] if parts else None, item) for item in value]
    if isinstance(value, dict) and get_origin(kind) in {dict, Mapping}:
        return {key: _read_as(parts[1], item) for key, item in value.items()}
    is_text = {str, SecretStr}.intersection((kind, *parts)) or any(
        isinstance(part, str) for part in parts
    )
    if is_text:
        return text_of(given)
    is_whole = int in (kind, *parts) and isinstance(given, str)
    return _whole_number_of(given, value) if is_whole else value


def _whole_number_of(text: str, otherwise: Any) -> Any:
    """Read `1e+06` and `5.0`, which is how Helm and jsonnet print whole numbers."""
    if not _FLOAT.fullmatch(text):
        return otherwise
    number = Decimal(text)
    return int(number) if number == number.to_integral_value() else otherwise
