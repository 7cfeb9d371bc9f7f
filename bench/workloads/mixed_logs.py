"""The mixed workload: one day of a cluster's logs, reproducible from a seed.

    python -m bench.workloads.mixed_logs --megabytes 1      print sample lines

There are 48 services, with about 290 streams of very different sizes. Each service logs
in one of six styles: nested JSON, flat JSON, logfmt, access logs, plain text, or
sentences with eight metadata fields. Each style has its own namespace. A few lines of
every service are not in its format.

A frame is a DataFrame with a row for each entry. Its columns are `stream` (an index
into `streams`), `timestamp_ns` (ascending, unique), `line`, the METADATA columns, and
the fields of the event that the line was rendered from. `queries.py` computes the
expected results from these fields, without a parser.
"""

import argparse
import functools
import random
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import ClassVar, Protocol

import numpy as np
import polars as pl
import pyarrow as pa

from bench.workloads.line_formats import FORMATS, Schema
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet

NS_PER_S = 1_000_000_000
HOUR_NS = 3_600 * NS_PER_S
DAY_NS = 24 * HOUR_NS
FRAME_LINES_MAX = 200_000
SAMPLE_LINES = 5_000

STYLES = {  # style: (number of services, fraction of all lines)
    "nested": (14, 0.33),
    "flat": (6, 0.12),
    "logfmt": (8, 0.13),
    "access": (4, 0.14),
    "plain": (8, 0.14),
    "otel": (8, 0.14),
}
DOMAINS = (
    "billing", "cart", "catalog", "checkout", "identity", "inventory", "ledger",
    "mail", "media", "orders", "pricing", "reviews", "search", "shipping",
)  # fmt: skip
ROLES = ("api", "worker", "gateway", "sync", "store", "scheduler")
NAMESPACES = ("shop", "payments", "platform", "edge", "data", "mobile", "core", "ops")
CLUSTERS = ("eu-1", "eu-2", "us-1")
METHODS = {"GET": 0.7, "POST": 0.2, "PUT": 0.06, "DELETE": 0.04}
STATUSES = {
    200: 0.72, 201: 0.07, 204: 0.05, 304: 0.05, 400: 0.03, 404: 0.04, 429: 0.01,
    500: 0.02, 503: 0.01,
}  # fmt: skip
REQUEST_SHARE = 0.8
STRAY_SHARE = 0.003
REQUEST_MESSAGES = ("request served", "handled call", "finished")
EVENTS = {  # message: (level, probability); "#" in a message is replaced by a number
    "cache refreshed with # keys": ("info", 0.3),
    "polling queue, offset #": ("debug", 0.3),
    'job "export-#" started': ("info", 0.2),
    "Bestellung # für Zürich übernommen ✓": ("info", 0.05),
    "slow statement took # ms": ("warn", 0.1),
    "lease # lost, reconnecting": ("error", 0.0495),
    "Deadlock found in transaction #": ("error", 0.0005),
}
ERRORS = (
    "upstream timeout after 3 tries",
    'dial tcp: lookup "db-primary": connection refused',
    "cannot open C:\\spool\\batch.tmp",
    "IllegalStateException: pool is closed\n\tat Pool.take(Pool.java:88)",
)
STRAY_LINES = (
    "goroutine 1 [running]:",
    "\tat java.base/java.lang.Thread.run(Thread.java:1583)",
    '{"truncated by the runtime',
    "Listening on :8080",
)
METADATA = (
    "trace_id", "span_id", "severity_text", "scope_name", "http_route",
    "http_status_code", "enduser_id", "host_name",
)  # fmt: skip
REQUEST_COLUMNS = (
    "method", "route", "status", "duration", "size", "request_id", "user",
)  # fmt: skip


@dataclass(frozen=True)
class Service:
    """A service with its own line format; it logs the fraction `share` of all lines."""

    name: str
    style: str
    share: float
    line: pl.Expr


@dataclass(frozen=True)
class Incident:
    """A period in which some requests to a service are slow, and may fail.

    `pod` and `route` restrict the incident to one pod or route. If `error` is None, the
    requests do not fail. If it is "", they fail with the usual error messages.
    Otherwise they fail with `error` as the message.
    """

    service: str
    start_ns: int
    end_ns: int
    error: str | None = "connection pool exhausted"
    failing_share: float = 0.5
    slowdown: float = 10.0
    pod: str | None = None
    route: str | None = None


class Logs(Protocol):
    """A source of log entries in [start_ns, end_ns).

    `metadata` maps each structured metadata name to the frame column with its values.
    """

    start_ns: int
    end_ns: int
    streams: Sequence[Mapping[str, str]]
    metadata: Mapping[str, str]

    def frames(self) -> Iterator[pl.DataFrame]:
        """Yield all entries in order of time."""


class Workload:
    """About `megabytes` of lines in [start_ns, end_ns)."""

    metadata: ClassVar = {name: name for name in METADATA}

    def __init__(
        self,
        *,
        seed: int = 1,
        megabytes: float = 400,
        start_ns: int = 1_767_225_600 * NS_PER_S,  # 2026-01-01
        span_ns: int = DAY_NS,
        incidents: Sequence[Incident] = (),
    ) -> None:
        self.seed, self.megabytes, self.incidents = seed, megabytes, incidents
        self.start_ns, self.end_ns = start_ns, start_ns + span_ns
        rng = random.Random(seed)
        names = rng.sample(NAMESPACES, len(STYLES))
        self.namespaces = dict(zip(STYLES, names, strict=True))
        self.schemas = {s: Schema.drawn(rng, nested=s == "nested") for s in STYLES}
        self.services = _services(self.schemas, rng)
        self.streams: list[dict[str, str]] = []
        self._stream_shares: list[float] = []
        for service in self.services:
            self._add_streams(service, rng)
        routes = [f"/api/v{v}/{domain}" for v in (1, 2) for domain in DOMAINS]
        self.routes = rng.sample(routes, 20)

    def _add_streams(self, service: Service, rng: random.Random) -> None:
        weights = [rng.lognormvariate(0, 1) for _ in range(rng.randint(1, 11))]
        for weight in weights:
            labels = {
                "cluster": rng.choice(CLUSTERS),
                "namespace": self.namespaces[service.style],
                "pod": f"{service.name}-{rng.getrandbits(32):08x}",
                "service_name": service.name,
            }
            self.streams.append(labels)
            self._stream_shares.append(service.share * weight / sum(weights))

    def services_of(self, style: str) -> list[Service]:
        """Return the services of one style, the busiest first."""
        return [service for service in self.services if service.style == style]

    def busiest_pod_of(self, service: str) -> str:
        pairs = zip(self._stream_shares, self.streams, strict=True)
        return max((n, s["pod"]) for n, s in pairs if s["service_name"] == service)[1]

    @functools.cached_property
    def lines_count(self) -> int:
        sample = self._frame(0, SAMPLE_LINES, self.start_ns, self.end_ns, ())
        return round(self.megabytes * 1e6 / sample["line"].str.len_bytes().mean())

    def frames(self) -> Iterator[pl.DataFrame]:
        """Yield all entries in order of time."""
        count = -(-self.lines_count // FRAME_LINES_MAX)
        span_ns = (self.end_ns - self.start_ns) // count
        for number in range(count):
            start_ns = self.start_ns + number * span_ns
            lines = self.lines_count // count
            yield self._frame(
                number, lines, start_ns, start_ns + span_ns, self.incidents
            )

    def batches(self, lines_max: int = 50_000) -> Iterator[EntryBatch]:
        """Yield all entries as batches, like pushes that were only decoded.

        They lack `detected_level`, which the distributor adds after decoding.
        """
        streams = [LabelSet(tuple(sorted(each.items()))) for each in self.streams]
        for frame in self.frames():
            for part in frame.iter_slices(lines_max):
                yield EntryBatch(
                    streams=streams,
                    stream=part["stream"].to_numpy(),
                    timestamp_ns=part["timestamp_ns"].to_numpy(),
                    line=_large_strings(part["line"]),
                    metadata={name: _large_strings(part[name]) for name in METADATA},
                )

    def _frame(
        self,
        number: int,
        lines: int,
        start_ns: int,
        end_ns: int,
        incidents: Sequence[Incident],
    ) -> pl.DataFrame:
        rng = np.random.default_rng((self.seed, number))
        step_ns = (end_ns - start_ns) // lines
        stream = rng.choice(len(self.streams), lines, p=self._stream_shares)
        events = pl.DataFrame(self.streams)[stream].with_columns(
            stream=stream.astype(np.uint32),
            timestamp_ns=start_ns
            + step_ns * np.arange(lines)
            + rng.integers(1, step_ns, lines),
            **_random_columns(rng, lines, self.routes),
        )
        for incident in incidents:
            events = _with_incident(events, incident)
        events = _with_metadata(_completed(events), self.namespaces["otel"])
        by_service = events.partition_by("service_name", as_dict=True)
        printed = [
            part.with_columns(line=pl.coalesce("stray", service.line))
            for service in self.services
            if (part := by_service.get((service.name,))) is not None
        ]
        return pl.concat(printed).drop("noise", "chance").sort("timestamp_ns")


def _services(schemas: dict[str, Schema], rng: random.Random) -> list[Service]:
    names = [f"{domain}-{role}" for domain in DOMAINS for role in ROLES]
    rng.shuffle(names)
    services = []
    for style, (count, share) in STYLES.items():
        weights = [rank**-1.3 for rank in range(1, count + 1)]
        for weight in weights:
            line = FORMATS[style](schemas[style], rng)
            own_share = share * weight / sum(weights)
            services.append(Service(names.pop(), style, own_share, line))
    return services


def _random_columns(rng: np.random.Generator, lines: int, routes: list[str]) -> dict:
    def drawn(values, weights=None) -> pl.Series:
        shares = None if weights is None else np.divide(weights, sum(weights))
        return pl.Series(list(values))[rng.choice(len(values), lines, p=shares)]

    def ids(digits: int) -> pl.Series:
        text = rng.bytes(lines * digits // 2).hex().encode()
        return pl.Series(np.frombuffer(text, f"S{digits}")).cast(pl.String)

    return {
        "noise": rng.integers(1 << 62, size=lines),
        "chance": rng.random(lines),
        "is_request": rng.random(lines) < REQUEST_SHARE,
        "stray": drawn(
            (None, *STRAY_LINES), [len(STRAY_LINES) / STRAY_SHARE, 1, 1, 1, 1]
        ),
        "event": drawn(EVENTS, [share for _, share in EVENTS.values()]),
        "message": drawn(REQUEST_MESSAGES),
        "error": drawn(ERRORS),
        "method": drawn(METHODS, list(METHODS.values())),
        "route": drawn(routes, [1 / rank for rank in range(1, len(routes) + 1)]),
        "status": drawn(STATUSES, list(STATUSES.values())),
        "duration": rng.lognormal(3, 1, lines),
        "size": rng.lognormal(7, 1.5, lines).astype(np.int64),
        "user": "u" + pl.Series(rng.zipf(1.2, lines) % 100_000).cast(pl.String),
        "request_id": ids(32),
        "trace_id": ids(32),
        "span_id": ids(16),
    }


def _with_incident(events: pl.DataFrame, incident: Incident) -> pl.DataFrame:
    fails = (
        (pl.col("service_name") == incident.service)
        & pl.col("timestamp_ns").is_between(incident.start_ns, incident.end_ns, "left")
        & (pl.col("chance") < incident.failing_share)
    )
    if incident.pod is not None:
        fails &= pl.col("pod") == incident.pod
    if incident.route is not None:
        fails &= pl.col("route") == incident.route
    changes = {"duration": pl.col("duration") * incident.slowdown}
    if incident.error is not None:
        changes["status"] = pl.lit(503)
    if incident.error:
        changes["error"] = pl.lit(incident.error)
    return events.with_columns(
        pl.when(fails).then(value).otherwise(name).alias(name)
        for name, value in changes.items()
    )


def _completed(events: pl.DataFrame) -> pl.DataFrame:
    """Derive each event's level and message, and null the fields its line omits."""
    is_ordinary = pl.col("stray").is_null()
    is_request = pl.col("is_request") & is_ordinary
    status, event = pl.col("status"), pl.col("event")
    request_level = (status // 100).replace_strict(
        {4: "warn", 5: "error"}, default="info"
    )
    event_level = event.replace_strict({m: level for m, (level, _) in EVENTS.items()})
    around = event.str.split_exact("#", 1).struct
    event_message = pl.concat_str(around[0], pl.col("size"), around[1])
    return (
        events.with_columns(pl.col("duration").round(2))
        .with_columns(
            pl.when(is_request).then(pl.col(REQUEST_COLUMNS)),
            error=pl.when(is_request & (status >= 500)).then("error"),
            level=pl.when(is_request)
            .then(request_level)
            .when(is_ordinary)
            .then(event_level),
            message=pl.when(is_request)
            .then("message")
            .when(is_ordinary)
            .then(event_message),
        )
        .drop("is_request", "event")
    )


def _with_metadata(events: pl.DataFrame, namespace: str) -> pl.DataFrame:
    values = (
        pl.col("trace_id"),
        pl.col("span_id"),
        pl.col("level").str.to_uppercase(),
        pl.col("service_name") + ".server",
        pl.col("route"),
        pl.col("status").cast(pl.String),
        pl.col("user"),
        "node-" + (pl.col("stream") % 12).cast(pl.String),
    )
    return events.with_columns(
        pl.when(pl.col("namespace") == namespace).then(value).alias(name)
        for name, value in zip(METADATA, values, strict=True)
    )


def _large_strings(column: pl.Series) -> pa.LargeStringArray:
    return column.rechunk().to_arrow().cast(pa.large_string())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--megabytes", type=float, default=1)
    parser.add_argument("--seed", type=int, default=1)
    args = parser.parse_args()
    for frame in Workload(seed=args.seed, megabytes=args.megabytes).frames():
        sys.stdout.writelines(f"{line}\n" for line in frame["line"])


if __name__ == "__main__":
    main()
