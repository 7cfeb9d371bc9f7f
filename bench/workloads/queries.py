"""The queries of the mixed workload: what Explore, Logs Drilldown and dashboards send.

Each query has its LogQL, its equivalent in LogsQL for VictoriaLogs, and a description
in terms of the workload's events, from which `reference.py` computes the expected
result.
"""

import dataclasses
import string
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

import polars as pl

from bench.workloads.mixed_logs import HOUR_NS, NS_PER_S, Logs, Workload
from bench.workloads.reference import (
    TIMESTAMP,
    Lines,
    Names,
    Reference,
    Result,
    Samples,
)

API = "/loki/api/v1/"
STEPS = 288
"""Steps per range query: five minutes each over a day."""
ANY = pl.lit(True)
LINE, STATUS, DURATION = pl.col("line"), pl.col("status"), pl.col("duration")
IS_REQUEST = STATUS.is_not_null()
IS_ORDINARY = pl.col("stray").is_null()
ANY_FORMAT = "| json | logfmt | drop __error__, __error_details__"


@dataclass(frozen=True)
class Query:
    """One request, and what its result must be.

    Attributes:
        kind: "limit" if the query can stop at its line limit, "scan" if it depends on
            all selected entries, "index" if it needs only label sets, or "insight".
        selected: a filter for the entries within the stream selector and time range.
        where: a filter for the selected entries that pass the pipeline.
    """

    name: str
    kind: str
    logql: str
    logsql: str
    reference: Reference
    selected: pl.Expr
    where: pl.Expr
    start_ns: int
    end_ns: int
    route: str = "query_range"

    @classmethod
    def over(
        cls,
        logs: Logs,
        name: str,
        logql: str,
        reference: Reference,
        where: pl.Expr = ANY,
        *,
        streams: pl.Expr = ANY,
        times: tuple[int, int] | None = None,
        kind: str = "scan",
        route: str = "query_range",
        logsql: str = "",
    ) -> Query:
        """Return a query, by default over the whole range."""
        times = times or (logs.start_ns, logs.end_ns)
        selected = streams & TIMESTAMP.is_between(*times, "left")
        return cls(name, kind, logql, logsql, reference, selected, where, *times, route)

    @property
    def path(self) -> str:
        return API + self.route

    @property
    def params(self) -> dict[str, str]:
        params = {"start": str(self.start_ns), "end": str(self.end_ns)}
        params["match[]" if self.route == "series" else "query"] = self.logql
        match self.reference:
            case Lines(limit=limit):
                params |= {"limit": str(limit), "direction": "backward"}
            case Samples() if self.route == "query":
                params = {"query": self.logql, "time": str(self.end_ns)}
            case Samples(step_s=step_s):
                first_ns = self.start_ns + step_s * NS_PER_S
                params |= {"start": str(first_ns), "step": str(step_s)}
        return params


@dataclass(frozen=True)
class Expected:
    """A query's expected result, and the total size of the lines that it selects."""

    result: Result
    selected_bytes: int


class _Scope:
    """Builds queries over some streams and a time range.

    Queries are templates. `$S` stands for the selector and `$step` for the step.
    `$status` and the like stand for the name of that field in the scope's line format,
    as LogQL or LogsQL spells it.
    """

    def __init__(
        self, workload: Workload, style: str = "", service: int | None = None
    ) -> None:
        self.start_ns, self.end_ns = workload.start_ns, workload.end_ns
        self.step_s = (self.end_ns - self.start_ns) // NS_PER_S // STEPS
        self._schema = workload.schemas[style or "flat"]
        if not style:
            self._selector, self._streams = '{cluster=~".+"}', ANY
            return
        name = "namespace"
        value = workload.namespaces[style]
        if service is not None:
            name = "service_name"
            value = workload.services_of(style)[service].name
        self._selector, self._streams = f'{{{name}="{value}"}}', pl.col(name) == value

    def by(self, *fields: str) -> dict[str, str]:
        return {self._schema.label(field): field for field in fields}

    def query(
        self,
        name: str,
        logql: str,
        logsql: str,
        reference: Reference,
        where: pl.Expr = ANY,
        *,
        kind: str = "scan",
        route: str = "query_range",
    ) -> Query:
        schema = self._schema
        labels = {field: schema.label(field) for field in schema.paths}
        paths = {field: schema.dotted(field) for field in schema.paths}
        labels |= {f"{field}_path": path for field, path in paths.items()}
        common = {"S": self._selector, "step": f"{self.step_s}s"}
        in_range = TIMESTAMP.is_between(self.start_ns, self.end_ns, "left")
        return Query(
            name,
            kind,
            string.Template(logql).substitute(labels, **common),
            string.Template(logsql).substitute(paths, **common),
            reference,
            self._streams & in_range,
            where,
            self.start_ns,
            self.end_ns,
            route,
        )


def queries_of(workload: Workload) -> list[Query]:
    """Return all queries; the workload's start must be a multiple of its duration."""
    kinds = (
        _limited, _searches, _counts, _json_fields, _other_fields, _unwrapped, _index
    )  # fmt: skip
    return [query for kind in kinds for query in kind(workload)]


def expected_of(
    queries: Sequence[Query], frames: Iterable[pl.DataFrame]
) -> dict[str, Expected]:
    """Return the expected result of each query, keyed by query name."""
    parts = {query.name: [] for query in queries}
    sizes = dict.fromkeys(parts, 0)
    for frame in frames:
        sized = frame.with_columns(line_bytes=LINE.str.len_bytes().cast(pl.Int64))
        for query in queries:
            rows = sized.filter(query.selected)
            sizes[query.name] += rows["line_bytes"].sum()
            reduced = query.reference.reduced(rows.filter(query.where))
            # Copy its strings, which would keep those of the whole frame in memory.
            copied = reduced.to_arrow(compat_level=pl.CompatLevel.oldest())
            parts[query.name].append(pl.DataFrame(copied))
    return {
        q.name: Expected(q.reference.expected(pl.concat(parts[q.name])), sizes[q.name])
        for q in queries
    }


def _limited(workload: Workload) -> Iterator[Query]:
    every, nested = _Scope(workload), _Scope(workload, "nested")
    service, logfmt = _Scope(workload, "nested", 0), _Scope(workload, "logfmt")
    summary = pl.format("{} {}", "method", "route")
    queries = (
        every.query("newest_of_all", "$S", "$S", Lines()),
        service.query("newest_parsed", f"$S {ANY_FORMAT}", "$S", Lines()),
        every.query(
            "newest_without_word", '$S !~ "(?i)debug"', "", Lines(),
            ~LINE.str.contains("(?i)debug"),
        ),
        _Scope(workload, "flat").query(
            "newest_by_level", '$S | detected_level="error" | json',
            "$S $level:=error", Lines(100), pl.col("level") == "error",
        ),
        _Scope(workload, "plain").query(
            "newest_with_word", '$S |= "timeout"', '$S ~"timeout"', Lines(100),
            LINE.str.contains("timeout"),
        ),
        nested.query(
            "newest_failed", '$S | json | __error__="" | $status >= 500',
            "$S $status:>=500", Lines(100), STATUS >= 500,
        ),
        logfmt.query(
            "newest_formatted",
            '$S | logfmt | $method="POST" | line_format "{{.$method}} {{.$route}}"',
            '$S | unpack_logfmt | filter $method:=POST | format "<$method> <$route>"',
            Lines(100, summary), pl.col("method") == "POST",
        ),
    )  # fmt: skip
    return (dataclasses.replace(query, kind="limit") for query in queries)


def _searches(workload: Workload) -> Iterator[Query]:
    every, frame = _Scope(workload), next(workload.frames())

    def an_id(style: str, column: str) -> str:
        rows = frame.filter(IS_REQUEST, namespace=workload.namespaces[style])
        return rows[column][len(rows) // 2]

    def in_any_field(field: str, condition: str) -> str:
        names = [workload.schemas[style].dotted(field) for style in ("nested", "flat")]
        return " or ".join(f"{name}:{condition}" for name in ("_msg", *names))

    in_line, nested_id = an_id("logfmt", "request_id"), an_id("nested", "request_id")
    trace_id, word = an_id("otel", "trace_id"), '"(?i)deadlock"'
    yield every.query(
        "id_in_lines", f'$S |= "{in_line}"',
        f"$S ({in_any_field('request_id', in_line)})", Lines(),
        LINE.str.contains(in_line),
    )  # fmt: skip
    yield every.query(
        "id_in_metadata", f'$S | trace_id="{trace_id}"', f"$S trace_id:={trace_id}",
        Lines(), pl.col("trace_id") == trace_id,
    )  # fmt: skip
    yield every.query(
        "word_in_any_case", f"$S |~ {word}",
        f"$S ({in_any_field('message', '~' + word)})", Lines(5_000),
        LINE.str.contains("(?i)deadlock"),
    )  # fmt: skip
    yield _Scope(workload, "nested").query(
        "id_in_nested_field", f'$S | json | $request_id="{nested_id}"',
        f"$S $request_id:={nested_id}", Lines(), pl.col("request_id") == nested_id,
    )  # fmt: skip


def _counts(workload: Workload) -> Iterator[Query]:
    every, hour = _Scope(workload), _Scope(workload)
    hour.start_ns += 13 * HOUR_NS
    hour.end_ns, hour.step_s = hour.start_ns + HOUR_NS, 300
    step_s = every.step_s
    yield every.query(
        "volume_histogram",
        "sum by (level, detected_level) (count_over_time($S | drop __error__ [$step]))",
        "$S | stats by (_time:$step, $level) count() value",
        Samples(step_s, summed_over=("level", "detected_level")),
    )
    yield every.query(
        "bytes_by_namespace", "sum by (namespace) (bytes_over_time($S [$step]))", "",
        Samples(step_s, {"namespace": "namespace"}, pl.col("line_bytes").sum()),
    )  # fmt: skip
    yield _Scope(workload, "otel").query(
        "count_by_metadata",
        'sum by (http_route) (count_over_time($S | severity_text="ERROR" [$step]))',
        "$S severity_text:=ERROR | stats by (_time:$step, http_route) count() value",
        Samples(step_s, {"http_route": "route"}), pl.col("level") == "error",
    )  # fmt: skip
    yield every.query(
        "count_by_pod", "sum by (pod) (count_over_time($S [$step]))",
        "$S | stats by (_time:$step, pod) count() value",
        Samples(step_s, {"pod": "pod"}),
    )  # fmt: skip
    words = "(?i)error|exception"
    logql = f'sum by (service_name) (count_over_time($S |~ "{words}" [$step]))'
    for name, scope in (
        ("errors_by_service", every),
        ("errors_of_one_hour", hour),
        ("errors_of_one_service", _Scope(workload, "nested", 5)),
    ):
        by_service = Samples(scope.step_s, {"service_name": "service_name"})
        yield scope.query(name, logql, "", by_service, LINE.str.contains(words))


def _json_fields(workload: Workload) -> Iterator[Query]:
    nested, service = _Scope(workload, "nested"), _Scope(workload, "nested", 0)
    flat = _Scope(workload, "flat")
    step_s = nested.step_s
    yield nested.query(
        "count_by_nested_field",
        'sum by ($status) (count_over_time($S | json | __error__="" [$step]))',
        "$S $level:* | stats by (_time:$step, $status) count() value",
        Samples(step_s, nested.by("status")), IS_ORDINARY,
    )  # fmt: skip
    yield nested.query(
        "quantile_of_nested_field",
        "quantile_over_time(0.99, $S | json | unwrap $duration"
        ' | __error__="" [$step]) by ($route)',
        "$S $duration:* | stats by (_time:$step, $route) quantile(0.99, $duration) p99",
        Samples(step_s, nested.by("route"), DURATION.quantile(0.99, "linear")),
        IS_REQUEST,
    )
    yield nested.query(
        "rate_by_json_path",
        'sum by (target) (rate($S | json target="$route_path", result="$status_path"'
        ' | result=~"5.." [$step]))',
        "$S $status:>=500 | stats by (_time:$step, $route) rate() per_second",
        Samples(step_s, {"target": "route"}, pl.len() / step_s), STATUS >= 500,
    )  # fmt: skip
    yield service.query(
        "drilldown_by_field",
        f'sum by ($method) (count_over_time($S {ANY_FORMAT} | $method!="" [$step]))',
        "$S $method:* | stats by (_time:$step, $method) count() value",
        Samples(step_s, service.by("method")), IS_REQUEST,
    )  # fmt: skip
    yield flat.query(
        "sum_of_flat_field",
        'sum by ($route) (sum_over_time($S | json | unwrap $size'
        ' | __error__="" [$step]))',
        "$S $size:* | stats by (_time:$step, $route) sum($size) value",
        Samples(step_s, flat.by("route"), pl.col("size").sum()), IS_REQUEST,
    )  # fmt: skip


def _other_fields(workload: Workload) -> Iterator[Query]:
    logfmt, access = _Scope(workload, "logfmt"), _Scope(workload, "access")
    span_s = (workload.end_ns - workload.start_ns) // NS_PER_S
    step_s = logfmt.step_s
    yield logfmt.query(
        "count_by_logfmt_field",
        'sum by ($status) (count_over_time($S | logfmt | $status!="" [$step]))',
        "$S | unpack_logfmt fields ($status) | filter $status:*"
        " | stats by (_time:$step, $status) count() value",
        Samples(step_s, logfmt.by("status")), IS_REQUEST,
    )  # fmt: skip
    yield logfmt.query(
        "count_by_formatted_label",
        'sum by (call) (count_over_time($S | logfmt | $method!=""'
        " | label_format call=`{{.$method}}` [$step]))",
        "$S | unpack_logfmt fields ($method) | filter $method:*"
        ' | format "<$method>" as call | stats by (_time:$step, call) count() value',
        Samples(step_s, {"call": "method"}), IS_REQUEST,
    )  # fmt: skip
    yield access.query(
        "count_by_pattern",
        'sum by (verb, code) (count_over_time($S |= "HTTP/"'
        ' | pattern `<_> "<verb> <_> <_>" <code> <_>` [$step]))',
        """$S "HTTP/" | extract '] "<verb> <_>" <code> '"""
        " | stats by (_time:$step, verb, code) count() value",
        Samples(step_s, {"verb": "method", "code": "status"}), IS_REQUEST,
    )  # fmt: skip
    target = r"[A-Z]+ (?P<target>/\S+) for"
    yield _Scope(workload, "plain").query(
        "table_by_regexp",
        f"topk(25, sum by (target) (count_over_time($S | regexp `{target}`"
        f' | target!="" [{span_s}s])))',
        f"$S | extract_regexp `{target}` | filter target:*"
        " | stats by (target) count() value",
        Samples(span_s, {"target": "route"}), IS_REQUEST, route="query",
    )  # fmt: skip


def _unwrapped(workload: Workload) -> Iterator[Query]:
    """Yield unwrap queries whose ungrouped range aggregation has many series.

    Without a grouping, each logged request becomes a series of its own.
    """
    logfmt = _Scope(workload, "logfmt")
    inner = '$S | logfmt | $duration!="" | unwrap $duration [$step]'
    fields = "$S | unpack_logfmt fields ($duration, $level) | filter $duration:*"
    step_s = logfmt.step_s
    yield logfmt.query(
        "sum_of_inner_series", f"sum(avg_over_time({inner}))",
        fields + " | stats by (_time:$step) sum($duration) value",
        Samples(step_s, value=DURATION.sum()), IS_REQUEST,
    )  # fmt: skip
    yield logfmt.query(
        "max_of_inner_series", f"max by ($level) (max_over_time({inner}))",
        fields + " | stats by (_time:$step, $level) max($duration) value",
        Samples(step_s, logfmt.by("level"), DURATION.max()), IS_REQUEST,
    )  # fmt: skip
    yield logfmt.query(
        "mean_of_inner_quantiles",
        f"avg by ($level) (quantile_over_time(0.9, {inner}))",
        fields + " | stats by (_time:$step, $level) avg($duration) value",
        Samples(step_s, logfmt.by("level"), DURATION.mean()), IS_REQUEST,
    )  # fmt: skip


def _index(workload: Workload) -> Iterator[Query]:
    every, services = _Scope(workload), Names("service_name")
    for name, route, names in (
        ("label_values", "label/service_name/values", services),
        ("series", "series", Names("pod")),
    ):
        yield every.query(name, "$S", "", names, kind="index", route=route)
    volume = every.query("volume", "$S", "", services, kind="index")
    yield dataclasses.replace(
        volume, logql='{service_name=~".+"}', route="index/volume"
    )
