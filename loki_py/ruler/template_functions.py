"""The functions that Prometheus adds to Go's own for alert templates. Pure."""

import ipaddress
import math
import re
from datetime import UTC

from loki_py.base.time_units import NS_PER_MS, NS_PER_S
from loki_py.logql.literals import parse_float, parse_prometheus_duration, print_float
from loki_py.logql.template.builtins import BUILTINS
from loki_py.logql.template.errors import CallFailed
from loki_py.logql.template.gotime import GoTime
from loki_py.logql.template.replacing import regexp_count, regexp_replaced
from loki_py.logql.template.signatures import Signature
from loki_py.logql.template.strings import lowered, title, uppered, url_escaped
from loki_py.logql.template.values import Duration, GoStruct, Value, type_name

_SMALL = "munpfazy"
_LARGE = "kMGTPEZY"
_HOST_PORT = re.compile(r"(?:\[([^\[\]]*)\]|([^:\[\]]*)):([^:]*)")
_SECONDS_MAX = 2**63 / NS_PER_S


def _number(value: Value) -> float:
    match value:
        case Duration():
            return int(value) / NS_PER_S
        case bool():
            pass
        case int() | float():
            return float(value)
        case str():
            return parse_float(value)
    raise CallFailed(f"can't convert {type_name(value)} to float")


def _shown(number: float) -> str:
    """Return a number with four significant digits."""
    return f"{number:.4g}" if math.isfinite(number) else print_float(number)


def _scaled(number: float, factor: int = 1000, suffix: str = "") -> str:
    """Format a number with the SI or binary prefix that fits its size, if any."""
    if number == 0 or not math.isfinite(number):
        return _shown(number)
    prefixes, step = (_LARGE, factor) if abs(number) >= 1 else (_SMALL, 1 / factor)
    used = ""
    for prefix in prefixes:
        if (abs(number) < factor) if step > 1 else (abs(number) >= 1):
            break
        used = prefix + suffix
        number /= step
    return _shown(number) + used


def _humanized_1024(value: Value) -> str:
    number = _number(value)
    return _scaled(number, 1024, "i") if abs(number) > 1 else _shown(number)


def _humanized_duration(value: Value) -> str:
    number = _number(value)
    if not math.isfinite(number):
        return _shown(number)
    if abs(number) < 60:
        return f"{_scaled(number)}s"
    minutes, seconds = divmod(int(abs(number)), 60)
    hours, minutes = divmod(minutes, 60)
    days, hours = divmod(hours, 24)
    parts = [f"{days}d", f"{hours}h", f"{minutes}m", f"{seconds}s"]
    first = 0 if days else 1 if hours else 2
    return ("-" if number < 0 else "") + " ".join(parts[first:])


def _time_of(value: Value) -> GoTime:
    number = _number(value)
    if not abs(number) < _SECONDS_MAX:
        raise CallFailed(f"{_shown(number)} is not a time")
    whole = math.floor(number)
    # Rounded to milliseconds: a float cannot hold today's times much more exactly.
    return GoTime(whole * NS_PER_S + round((number - whole) * 1000) * NS_PER_MS, UTC)


def _humanized_time(value: Value) -> str:
    number = _number(value)
    return str(_time_of(number)) if math.isfinite(number) else _shown(number)


def _duration_of(value: Value) -> Duration:
    number = _number(value)
    if not abs(number) < _SECONDS_MAX:
        raise CallFailed(f"{_shown(number)} is not a duration")
    return Duration(int(number * NS_PER_S))


def _parsed_duration(text: str) -> float:
    sign = -1 if text.startswith("-") else 1
    return sign * parse_prometheus_duration(text.removeprefix("-")) / NS_PER_S


def _split_port(text: str) -> tuple[str, str]:
    """Return host and port; the whole string and no port if there is none."""
    parts = _HOST_PORT.fullmatch(text)
    return (parts[1] or parts[2] or "", parts[3]) if parts else (text, "")


def _without_domain(text: str) -> str:
    host, port = _split_port(text)
    try:
        ipaddress.ip_address(host)
    except ValueError:
        name = host.partition(".")[0]
        return f"{name}:{port}" if port else name
    return text


def _first(found: Value) -> Value:
    if not isinstance(found, list):
        raise CallFailed(f"first() called on {type_name(found)}")
    if not found:
        raise CallFailed("first() called on vector with no elements")
    return found[0]


def _of_sample(sample: Value, name: str) -> Value:
    if not isinstance(sample, GoStruct):
        raise CallFailed(f"wrong type for value; got {type_name(sample)}")
    return sample.fields[name]


def _sorted_by(label: str, found: Value) -> Value:
    if not isinstance(found, list):
        raise CallFailed(f"sortByLabel called on {type_name(found)}")
    return sorted(found, key=lambda one: _of_sample(one, "Labels").get(label, ""))


def _link(tab: int) -> Signature:
    return Signature(
        "s", lambda expr: f"/graph?g0.expr={url_escaped(expr)}&g0.tab={tab}", grows=True
    )


SAMPLE = "*template.sample"
"""The Go type of the elements that `query` returns, with `Labels` and `Value`."""

ALERT_FUNCTIONS = {
    **BUILTINS,
    "args": Signature(
        "*a", lambda *values: {f"arg{n}": each for n, each in enumerate(values)}
    ),
    "first": Signature("a", _first),
    "label": Signature("sa", lambda n, one: _of_sample(one, "Labels").get(n, "")),
    "value": Signature("a", lambda one: _of_sample(one, "Value")),
    "strvalue": Signature(
        "a", lambda one: _of_sample(one, "Labels").get("__value__", "")
    ),
    "sortByLabel": Signature("sa", _sorted_by),
    "humanize": Signature("a", lambda value: _scaled(_number(value))),
    "humanize1024": Signature("a", _humanized_1024),
    "humanizeDuration": Signature("a", _humanized_duration),
    "humanizePercentage": Signature("a", lambda v: f"{_shown(_number(v) * 100)}%"),
    "humanizeTimestamp": Signature("a", _humanized_time),
    "toTime": Signature("a", _time_of),
    "toDuration": Signature("a", _duration_of),
    "parseDuration": Signature("s", _parsed_duration),
    "title": Signature("s", title),
    "toUpper": Signature("s", uppered),
    "toLower": Signature("s", lowered),
    "match": Signature("ss", lambda pattern, text: regexp_count(pattern, text) > 0),
    "reReplaceAll": Signature(
        "sss", lambda re, new, text: regexp_replaced(re, text, new), grows=True
    ),
    "safeHtml": Signature("s", lambda text: text),
    "urlQueryEscape": Signature("s", url_escaped, grows=True),
    "stripPort": Signature("s", lambda text: _split_port(text)[0]),
    "stripDomain": Signature("s", _without_domain),
    "graphLink": _link(0),
    "tableLink": _link(1),
}
