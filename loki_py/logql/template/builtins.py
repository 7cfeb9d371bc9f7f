"""The functions that every Go template has."""

from functools import reduce

from loki_py.logql.template.bounds import checked_size, collected
from loki_py.logql.template.errors import CallFailed
from loki_py.logql.template.printf import sprintf
from loki_py.logql.template.signatures import Signature
from loki_py.logql.template.strings import text_slice, url_escaped
from loki_py.logql.template.utf8 import raw, size_of, valid
from loki_py.logql.template.values import (
    TextMap,
    Value,
    is_equal,
    is_less,
    is_true,
    joined,
    shown,
    type_name,
)

_HTML = str.maketrans(
    {'"': "&#34;", "'": "&#39;", "&": "&amp;", "<": "&lt;", ">": "&gt;", "\0": "\ufffd"}
)
_JS = {c: f"\\{c}" for c in "\\'\""} | {c: f"\\u{ord(c):04X}" for c in "<>&="}


def _equal(first: Value, *others: Value) -> bool:
    if not others:
        raise CallFailed("missing argument for comparison")
    return any(is_equal(first, other) for other in others)


def _length(value: Value) -> int:
    if isinstance(value, str):
        return size_of(value)
    if isinstance(value, list | dict):
        return len(value)
    if value is None:
        raise CallFailed("len of nil pointer")
    raise CallFailed(f"len of type {type_name(value)}")


def _element(value: Value, key: Value) -> Value:
    if value is None:
        raise CallFailed("index of untyped nil")
    if isinstance(value, dict):
        if not isinstance(key, str):
            raise CallFailed(f"value has type {type_name(key)}; should be string")
        return value.get(key, "" if isinstance(value, TextMap) else None)
    if not isinstance(value, str | list):
        raise CallFailed(f"can't index item of type {type_name(value)}")
    if key is None:
        raise CallFailed("cannot index slice/array with nil")
    items = raw(value) if isinstance(value, str) else value
    return items[_position(key, len(items) - 1)]


def _position(key: Value, last: int) -> int:
    if not isinstance(key, int) or isinstance(key, bool):
        raise CallFailed(f"cannot index slice/array with type {type_name(key)}")
    if not 0 <= key <= last:
        raise CallFailed(f"index out of range: {key}")
    return key


def _slice(value: Value, *bounds: Value) -> Value:
    if value is None:
        raise CallFailed("slice of untyped nil")
    if len(bounds) > 3:
        raise CallFailed(f"too many slice indexes: {len(bounds)}")
    if not isinstance(value, str | list):
        raise CallFailed(f"can't slice item of type {type_name(value)}")
    if isinstance(value, str) and len(bounds) == 3:
        raise CallFailed("cannot 3-index slice a string")
    size = _length(value)
    start = _position(bounds[0], size) if bounds else 0
    end = _position(bounds[1], size) if len(bounds) > 1 else size
    if start > end:
        raise CallFailed(f"invalid slice index: {start} > {end}")
    return text_slice(value, start, end) if isinstance(value, str) else value[start:end]


def _print_line(*values: Value) -> str:
    return collected(map(shown, values), " ") + "\n"


def _script(*values: Value) -> str:
    return collected(
        _JS.get(char) or (char if char.isprintable() else f"\\u{ord(char):04X}")
        for char in valid(joined(values))
    )


def _markup(*values: Value) -> str:
    escaped = joined(values).translate(_HTML)
    checked_size(size_of(escaped))
    return escaped


def _call(function: Value, *_: Value) -> Value:
    if function is None:
        raise CallFailed("call of nil")
    raise CallFailed(f"non-function {shown(function)} of type {type_name(function)}")


BUILTINS: dict[str, Signature] = {
    # `and` and `or` short-circuit; `Execution` implements that.
    "and": Signature("a*a", lambda *values: values[-1]),
    "or": Signature("a*a", lambda *values: values[-1]),
    "not": Signature("a", lambda value: not is_true(value)),
    "eq": Signature("a*a", _equal),
    "ne": Signature("aa", lambda left, right: not is_equal(left, right)),
    "lt": Signature("aa", is_less),
    "le": Signature("aa", lambda left, right: is_less(left, right) or left == right),
    "gt": Signature(
        "aa", lambda left, right: not is_less(left, right) and left != right
    ),
    "ge": Signature("aa", lambda left, right: not is_less(left, right)),
    "len": Signature("a", _length),
    "index": Signature("a*a", lambda *values: reduce(_element, values)),
    "slice": Signature("a*a", _slice),
    "print": Signature("*a", lambda *values: joined(values), grows=True),
    "println": Signature("*a", _print_line, grows=True),
    "printf": Signature("s*a", sprintf, grows=True),
    "html": Signature("*a", _markup, grows=True),
    "js": Signature("*a", _script, grows=True),
    "urlquery": Signature(
        "*a", lambda *values: url_escaped(joined(values)), grows=True
    ),
    "call": Signature("a*a", _call),
}
