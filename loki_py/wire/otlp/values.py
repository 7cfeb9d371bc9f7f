"""Format OTLP attribute values as strings, the way the collector's Go code does.

Values are Python's str, bool, int, float, bytes, list and dict, or None if not set.
"""

import base64
import json
import math
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

_ESCAPES = {ord(char): f"\\u{ord(char):04x}" for char in "\u2028\u2029"}


def text_of(value: Any) -> str:
    """Return the text of a value; lists and maps become JSON."""
    match value:
        case None:
            return ""
        case str():
            return value
        case bool():
            return "true" if value else "false"
        case int():
            return str(value)
        case float():
            return _text_of_float(value)
        case bytes():
            return base64.b64encode(value).decode()
        case _:
            try:
                return _json_of(value)
            except ValueError:
                return ""


def flattened(name: str, value: Any) -> Iterator[tuple[str, str]]:
    """Yield (name, string) of a value; the members of a map get `name` as a prefix."""
    if isinstance(value, dict):
        for inner, each in value.items():
            yield from flattened(f"{name}_{inner}", each)
    else:
        yield name, text_of(value)


def prefix_bytes_of(name_bytes: int, value: Any) -> int:
    """Return the size of the prefixes that `flattened` copies to members of maps."""
    if not isinstance(value, dict):
        return 0
    return name_bytes * len(value) + sum(
        prefix_bytes_of(name_bytes + 1 + len(inner), each)
        for inner, each in value.items()
        if isinstance(each, dict)
    )


def _json_of(value: Any) -> str:
    """Return Go's JSON without HTML escapes. Raises: ValueError for NaN and Inf."""
    match value:
        case dict():
            pairs = [f"{_json_of(key)}:{_json_of(value[key])}" for key in sorted(value)]
            return "{" + ",".join(pairs) + "}"
        case list():
            return "[" + ",".join(map(_json_of, value)) + "]"
        case str() | bytes():
            return json.dumps(text_of(value), ensure_ascii=False).translate(_ESCAPES)
        case float() if not math.isfinite(value):
            raise ValueError(f"not a JSON number: {value}")
        case _:
            return text_of(value) or "null"


def _text_of_float(value: float) -> str:
    """Return the shortest digits that identify the number, as Go's JSON prints them."""
    if not math.isfinite(value):
        return {math.inf: "Infinity", -math.inf: "-Infinity"}.get(value, "NaN")
    text = repr(value)
    if "e" not in text:
        return text.removesuffix(".0")
    return format(Decimal(text), "f" if 1e-6 <= abs(value) < 1e21 else "e")
