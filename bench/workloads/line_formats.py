"""The log line formats of the services in the mixed workload.

An event is a row of a frame from `mixed_logs.py`. A format is a Polars expression that
renders an event as a line. A style is a family of formats, such as nested JSON or
logfmt. Services of one style act as if they shared a logging library: they agree on the
names and nesting of the common fields. Key order, spacing and extra fields differ from
service to service.
"""

import random
from collections.abc import Callable, Mapping
from dataclasses import dataclass

import polars as pl

FIELD_NAMES = {
    "time": ("ts", "time", "timestamp", "logged_at"),
    "level": ("level", "severity", "lvl"),
    "message": ("msg", "message", "event"),
    "method": ("method", "verb", "httpMethod"),
    "route": ("route", "path", "endpoint", "uri"),
    "status": ("status", "status_code", "statusCode", "code"),
    "duration": ("duration_ms", "latency_ms", "elapsedMs", "took_ms"),
    "size": ("bytes", "size", "contentLength", "sent"),
    "request_id": ("request_id", "requestId", "req_id", "correlation_id"),
    "user": ("user_id", "userId", "account", "subject"),
    "error": ("err", "cause", "exception", "reason"),
}
PARENTS = {
    ("method", "route"): (("http", "request"), ("req",), ("http",), ("api", "call")),
    ("status", "duration", "size"): (("http", "response"), ("res",), ("http",)),
    ("request_id", "user"): (("ctx",), ("context", "ids"), ("meta", "origin")),
    ("error",): (("failure",), ("details", "problem")),
}
NUMBERS = ("status", "duration", "size")
ALWAYS_PRESENT = ("time", "level", "message")
OWN_FIELD_NAMES = (
    "attempt", "build", "caller", "component", "handler", "partition", "queue",
    "region", "shard", "thread", "tier", "worker", "zone",
)  # fmt: skip
TIME_FORMATS = ("%FT%T%.3fZ", "%FT%T%.6f+00:00", "%FT%T%.9fZ")
ARRAYS = ("[]", '["web"]', '["web","beta"]', "[1,2,3]", '[{"id":7,"ok":true}]')
AGENTS = (
    "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0",
    "Mozilla/5.0 (iPhone; CPU iPhone OS 18_5 like Mac OS X) Mobile/15E148",
    "curl/8.14.1",
    "kube-probe/1.33",
    "okhttp/4.12.0",
)

Tree = dict[str, "pl.Expr | Tree"]


@dataclass(frozen=True)
class Schema:
    """The names and nesting of the common fields in the services of one style."""

    paths: Mapping[str, tuple[str, ...]]

    @classmethod
    def drawn(cls, rng: random.Random, *, nested: bool) -> Schema:
        paths = {field: (rng.choice(names),) for field, names in FIELD_NAMES.items()}
        if nested:
            for fields, parents in PARENTS.items():
                parent = rng.choice(parents)
                paths |= {field: parent + paths[field] for field in fields}
        return cls(paths)

    def label(self, field: str) -> str:
        """Return the label that LogQL's `json` or `logfmt` extracts for a field."""
        return "_".join(self.paths[field])

    def dotted(self, field: str) -> str:
        return ".".join(self.paths[field])


def json_format(schema: Schema, rng: random.Random) -> pl.Expr:
    """Format events as JSON with escapes and arrays, omitting missing fields."""
    colon, comma = rng.choice(((":", ","), (":", ","), (": ", ", ")))
    tree: Tree = {}
    for field, value in _common_fields(rng).items():
        *parents, name = schema.paths[field]
        node = tree
        for parent in parents:
            node = node.setdefault(parent, {})
        node[name] = value if field in NUMBERS else _quoted(value, field)
    tree |= {name: _quoted(value, name) for name, value in _own_fields(rng).items()}
    if len(schema.paths["status"]) > 1:
        tree[rng.choice(("tags", "flags", "items"))] = _one_of(ARRAYS, rng)

    def members(node: Tree) -> dict[str, pl.Expr]:
        return {
            name: _joined(f'"{name}"{colon}', printed(node[name]))
            for name in rng.sample(list(node), len(node))
        }

    def printed(node: pl.Expr | Tree) -> pl.Expr:
        if isinstance(node, pl.Expr):
            return node
        return _joined("{", pl.concat_str(members(node).values(), separator=comma), "}")

    present = pl.concat_str(members(tree).values(), separator=comma, ignore_nulls=True)
    return _joined("{", present, "}")


def logfmt_format(schema: Schema, rng: random.Random) -> pl.Expr:
    pairs = {}
    for field, value in _common_fields(rng).items():
        has_spaces = field in ("message", "error")
        pairs[schema.label(field)] = _quoted(value, field) if has_spaces else value
    pairs |= _own_fields(rng)
    first = [schema.label(field) for field in ALWAYS_PRESENT]
    rest = [name for name in pairs if name not in first]
    names = rng.sample(first, len(first)) + rng.sample(rest, len(rest))
    printed = [_joined(f"{name}=", pairs[name]) for name in names]
    return pl.concat_str(printed, separator=" ", ignore_nulls=True)


def access_format(_schema: Schema, rng: random.Random) -> pl.Expr:
    """Format requests as a combined access log, and other events as an error log."""
    request = _joined(
        "10.", _noise(rng, 4), ".", _noise(rng, 200), ".", _noise(rng, 250), " - ",
        pl.col("user"), " [", _time("%d/%b/%Y:%T +0000"), '] "', pl.col("method"), " ",
        pl.col("route"), ' HTTP/1.1" ', pl.col("status"), " ", pl.col("size"), ' "-" "',
        _one_of(AGENTS, rng), '" ', pl.col("duration"), " ", pl.col("request_id"),
    )  # fmt: skip
    other = _joined(_time("%Y/%m/%d %T ["), pl.col("level"), "] ", pl.col("message"))
    return pl.coalesce(request, other)


def plain_format(_schema: Schema, rng: random.Random) -> pl.Expr:
    """Format events as time, level, thread and a sentence; errors may be multi-line."""
    level = pl.col("level").str.to_uppercase()
    thread = _joined(f"[{rng.choice(OWN_FIELD_NAMES)}-", _noise(rng, 16), "]")
    head = [_time(rng.choice(("%F %T%.3f", "%b %d %T"))), level, thread]
    separator = rng.choice((" ", "  ", "\t", " | "))
    return _joined(pl.concat_str(head, separator=separator), " ", _sentence())


def otel_format(_schema: Schema, _rng: random.Random) -> pl.Expr:
    """Format events as just a sentence; their fields go into structured metadata."""
    return _sentence()


FORMATS: dict[str, Callable[[Schema, random.Random], pl.Expr]] = {
    "nested": json_format,
    "flat": json_format,
    "logfmt": logfmt_format,
    "access": access_format,
    "plain": plain_format,
    "otel": otel_format,
}


def _sentence() -> pl.Expr:
    request = _joined(
        pl.col("method"), " ", pl.col("route"), " for ", pl.col("user"), " returned ",
        pl.col("status"), " in ", pl.col("duration"), " ms",
    )  # fmt: skip
    parts = [pl.col("message"), request, pl.col("error")]
    return pl.concat_str(parts, separator=": ", ignore_nulls=True)


def _common_fields(rng: random.Random) -> dict[str, pl.Expr]:
    fields = {field: pl.col(field).cast(pl.String) for field in FIELD_NAMES}
    return fields | {"time": _time(rng.choice(TIME_FORMATS))}


def _own_fields(rng: random.Random) -> dict[str, pl.Expr]:
    return {
        name: _joined(name[:3], "-", _noise(rng, rng.choice((1, 3, 20, 5_000))))
        for name in rng.sample(OWN_FIELD_NAMES, rng.randint(0, 3))
    }


def _quoted(value: pl.Expr, field: str) -> pl.Expr:
    if field in ("message", "error"):
        escapes = {"\\": r"\\", '"': r"\"", "\n": r"\n", "\t": r"\t"}
        value = value.str.replace_many(escapes)
    return _joined('"', value, '"')


def _joined(*parts: str | pl.Expr) -> pl.Expr:
    """Concatenate; null if any part is null."""
    return pl.concat_str(pl.lit(p) if isinstance(p, str) else p for p in parts)


def _time(layout: str) -> pl.Expr:
    return pl.col("timestamp_ns").cast(pl.Datetime("ns")).dt.strftime(layout)


def _noise(rng: random.Random, count: int) -> pl.Expr:
    """Return a number below `count` that is random for each event."""
    return pl.col("noise") // rng.randrange(1, 1 << 30) % count


def _one_of(values: tuple[str, ...], rng: random.Random) -> pl.Expr:
    return pl.lit(pl.Series(values)).gather(_noise(rng, len(values)))
