"""LogQL queries, each with plain Python that checks its result.

A result is correct if it contains every entry in `must`, and none outside `may`.
"""

import json
import random
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from simulation.entries import (
    DAY_NS,
    HOUR_NS,
    MINUTE_NS,
    SECOND_NS,
    SERVICES,
    WORDS,
    Entry,
    Pairs,
    Row,
)


@dataclass(frozen=True)
class Filter:
    """A selector and its stages.

    Attributes:
        parser: the name of the pipeline's parser stage; "" if there is none.
    """

    text: str
    matches: Callable[[Entry], bool]
    parser: str = ""

    def then(self, text: str, matches: Callable[[Entry], bool]) -> Filter:
        before = self.matches
        return Filter(
            f"{self.text} {text}", lambda e: before(e) and matches(e), self.parser
        )

    def containing(self, needle: str) -> Filter:
        quoted = json.dumps(needle, ensure_ascii=False)
        return self.then(f"|= {quoted}", lambda e: needle in e.line)

    def parsed(self, parser: str) -> Filter:
        return Filter(f"{self.text} | {parser}", self.matches, parser)

    def parsed_by_both(self, parser: str) -> Filter:
        """Add `| json | logfmt` like Logs Drilldown; `parser` is the lines' format."""
        text = f"{self.text} | json | logfmt | drop __error__, __error_details__"
        return Filter(text, self.matches, parser)

    def where(self, name: str, value: str, *, is_equal: bool = True) -> Filter:
        text = f'| {name}{"=" if is_equal else "!="}"{value}"'
        return self.then(text, lambda e: (self.label(e, name) == value) == is_equal)

    def label(self, entry: Entry, name: str) -> str:
        if name in entry.fields and entry.parser == self.parser:
            return entry.fields[name]
        return entry.labels.get(name, "")


EVERYTHING = Filter('{service_name=~".+"}', lambda _: True)


def selector(name: str, value: str) -> Filter:
    return Filter(f'{{{name}="{value}"}}', lambda e: e.labels[name] == value)


RESTRICTION = (
    selector("service_name", "api"),
    Filter(
        '{service_name!="api", host=~"a|b"}',
        lambda e: e.labels["service_name"] != "api" and e.labels["host"] != "c",
    ),
)
"""A restricted reader sees the streams that match one of these."""


def random_filter(rng: random.Random, sample: Entry) -> Filter:
    """Return a random filter, which usually matches `sample`."""
    service = sample.labels["service_name"]
    found = rng.choice(
        (
            EVERYTHING,
            selector("service_name", service),
            selector("service_name", rng.choice(SERVICES)),
            selector("host", sample.labels["host"]),
        )
    )
    parsed = found.parsed(sample.parser or "json")
    word = rng.choice(WORDS)
    return rng.choice(
        (
            found,
            found.containing(word),
            found.containing(sample.id[: rng.choice((9, None))]),
            found.containing("level=error"),
            found.then('!= "cart"', lambda e: "cart" not in e.line),
            found.then('|~ "(?i)timeout"', lambda e: "timeout" in e.line.lower()),
            found.where("pod", "pod-1"),
            found.where("trace_id", sample.labels.get("trace_id", "none")),
            found.where("detected_level", "error"),
            parsed.where("level", "error"),
            parsed.where("level", "error", is_equal=False),
            parsed.where("level", "info").where("status", "500"),
            found.containing(word).parsed(parsed.parser).where("status", "404"),
        )
    )


@dataclass(frozen=True)
class LogQuery:
    filter: Filter
    start_ns: int
    end_ns: int
    limit: int = 1_000_000
    direction: str = "backward"

    def params(self) -> dict[str, object]:
        span = {"start": self.start_ns, "end": self.end_ns, "limit": self.limit}
        return {"query": self.filter.text, "direction": self.direction, **span}

    def difference(self, result: list, must: set[Entry], may: set[Entry]) -> str:
        """Describe what is wrong with a result; "" if it is correct.

        If the limit falls among entries with equal timestamps, any of them may be
        returned.
        """
        found = rows_of(result)
        distinct = set(found)
        if len(distinct) < len(found):
            return f"lines are there twice: {len(found) - len(distinct)}"
        matching = [
            e
            for e in may
            if self.start_ns <= e.timestamp_ns < self.end_ns and self.filter.matches(e)
        ]
        if unexpected := distinct.difference(e.row for e in matching):
            return f"lines are unexpected: {some_of(unexpected)}"
        if len(found) > self.limit:
            return f"lines are beyond the limit: {len(found) - self.limit}"
        missing = [e for e in matching if e in must and e.row not in distinct]
        sign = 1 if self.direction == "forward" else -1
        for stream in result:
            times = [sign * int(value[0]) for value in stream["values"]]
            if times != sorted(times):
                return f"lines are out of order: {stream['stream']}"
        if len(found) == self.limit:
            last = max(sign * row[1] for row in found)
            missing = [e for e in missing if sign * e.timestamp_ns < last]
        return f"lines are missing: {some_of(missing)}" if missing else ""


def rows_of(result: list) -> list[Row]:
    """Return the entries of a result in the `categorize-labels` encoding."""
    rows = []
    for stream in result:
        labels = tuple(sorted(stream["stream"].items()))
        for timestamp, line, others in stream["values"]:
            metadata = tuple(sorted(others["structuredMetadata"].items()))
            rows.append((labels, int(timestamp), line, metadata))
    return rows


def some_of(items: Iterable[object]) -> str:
    shown = sorted(map(repr, items))
    return f"{len(shown)}, such as {shown[0][:300]}" if shown else "none"


AGGREGATIONS = {
    "count_over_time": ("sum", sum, lambda _: 1),
    "bytes_over_time": ("sum", sum, lambda e: len(e.line.encode())),
    "sum_over_time": ("sum", sum, lambda e: int(e.fields["http_ms"])),
    "max_over_time": ("max", max, lambda e: int(e.fields["http_ms"])),
}
UNWRAPPING = ("sum_over_time", "max_over_time")


@dataclass(frozen=True)
class MetricQuery:
    """A metric query grouped by labels; start and end are multiples of the step."""

    filter: Filter
    start_ns: int
    end_ns: int
    by: Sequence[str]
    function: str = "count_over_time"
    step_ns: int = HOUR_NS
    range_steps: int = 1

    def params(self) -> dict[str, object]:
        step_s = self.step_ns // SECOND_NS
        stages = " | unwrap http_ms" if self.function in UNWRAPPING else ""
        if self.filter.parser == "json":
            stages = " | drop __error__, __error_details__" + stages
        query = (
            f"{AGGREGATIONS[self.function][0]} by ({', '.join(self.by)}) ("
            f"{self.function}({self.filter.text}{stages} "
            f"[{step_s * self.range_steps}s]))"
        )
        span = {"start": self.start_ns, "end": self.end_ns, "step": step_s}
        return {"query": query, **span}

    def difference(self, result: list, must: set[Entry], may: set[Entry]) -> str:
        """Describe what is wrong with a result; "" if it is correct.

        More entries never lower a value, so each value must lie between the values
        computed from `must` and from `may`.
        """
        found = {
            (tuple(sorted(series["metric"].items())), at_s * SECOND_NS): float(value)
            for series in result
            for at_s, value in series["values"]
        }
        if len(found) < sum(len(series["values"]) for series in result):
            return "points are there twice: in one series or in two"
        least = self._points(must)
        most = least if len(may) == len(must) else self._points(may)
        wrong = [
            (point, found.get(point), "is not in", (least.get(point), most.get(point)))
            for point in found.keys() | least.keys()
            if not least.get(point, -1) <= found.get(point, -1) <= most.get(point, -1)
        ]
        return f"points are wrong: {some_of(wrong)}" if wrong else ""

    def _points(self, entries: Iterable[Entry]) -> dict[tuple[Pairs, int], float]:
        _, combine, value_of = AGGREGATIONS[self.function]
        samples = defaultdict(list)
        by = sorted(self.by)
        for entry in filter(self.filter.matches, entries):
            if self.function in UNWRAPPING and entry.parser != self.filter.parser:
                continue
            labels = tuple((n, v) for n in by if (v := self.filter.label(entry, n)))
            # Round up, because the window of the step at time t is (t - range, t].
            first_step = -(-entry.timestamp_ns // self.step_ns)
            for step in range(first_step, first_step + self.range_steps):
                if self.start_ns <= step * self.step_ns <= self.end_ns:
                    samples[labels, step * self.step_ns].append(value_of(entry))
        return {point: float(combine(values)) for point, values in samples.items()}


@dataclass(frozen=True)
class SeriesQuery:
    """A series query for all streams; its time range must cover all entries."""

    start_ns: int
    end_ns: int

    def params(self) -> dict[str, object]:
        return {"match[]": EVERYTHING.text, "start": self.start_ns, "end": self.end_ns}

    def difference(self, result: list, must: set[Entry], may: set[Entry]) -> str:
        found = {tuple(sorted(labels.items())) for labels in result}
        if len(found) < len(result):
            return f"series are there twice: {len(result) - len(found)}"
        if unexpected := found.difference(e.stream for e in may):
            return f"series are unexpected: {some_of(unexpected)}"
        missing = {e.stream for e in must} - found
        return f"series are missing: {some_of(missing)}" if missing else ""


@dataclass(frozen=True)
class PatternQuery:
    """The patterns of all streams, which count each line once, by level and hour."""

    start_ns: int
    end_ns: int

    def params(self) -> dict[str, object]:
        span = {"start": self.start_ns, "end": self.end_ns, "step": "1h"}
        return {"query": EVERYTHING.text, **span}

    def difference(self, result: list, must: set[Entry], may: set[Entry]) -> str:
        found = Counter()
        for each in result:
            for at_s, count in each["samples"]:
                found[each["level"], at_s * SECOND_NS // HOUR_NS] += count
        wrong = (self._counts(must) - found) + (found - self._counts(may))
        return f"patterns are miscounted: {some_of(wrong.items())}" if wrong else ""

    def _counts(self, entries: set[Entry]) -> Counter:
        return Counter(
            (e.labels["detected_level"], e.timestamp_ns // HOUR_NS)
            for e in entries
            if self.start_ns <= e.timestamp_ns < self.end_ns
        )


Query = LogQuery | MetricQuery | SeriesQuery | PatternQuery


def dashboard(start_ns: int, end_ns: int) -> list[Query]:
    """Return a fixed set of queries; repeating them exposes stale cached results."""
    webs, apis = selector("service_name", "web"), selector("service_name", "api")
    web, api = webs.parsed("logfmt"), apis.parsed("json")
    either = EVERYTHING.then(
        '|~ "(?i)HUNTER2|LEVEL=ERROR"',
        lambda e: "hunter2" in e.line or "level=error" in e.line.lower(),
    )
    return [
        MetricQuery(EVERYTHING, start_ns, end_ns, by=["host", "detected_level"]),
        MetricQuery(web.where("level", "error"), start_ns, end_ns, by=["status"]),
        MetricQuery(api.where("status", "500"), start_ns, end_ns, by=["level"]),
        MetricQuery(webs.parsed_by_both("logfmt"), start_ns, end_ns, by=["status"]),
        MetricQuery(apis.parsed_by_both("json"), start_ns, end_ns, by=["status"]),
        MetricQuery(either, start_ns, end_ns, by=["service_name"]),
        LogQuery(either, start_ns, end_ns),
    ]


_LIVE = (
    (EVERYTHING, "count_over_time", "service_name", 1, 5),
    (EVERYTHING.where("detected_level", "error"), "bytes_over_time", "host", 3, 1000),
    (selector("service_name", "api").parsed("json"), "max_over_time", "level", 2, 20),
)
LIVE_PANELS, LIVE_POINTS = len(_LIVE), 40


def live_panels(number: int, now_ns: int, step_ns: int) -> list[Query]:
    """Return a graph and the newest lines, over a range that ends now."""
    chosen, function, label, range_steps, limit = _LIVE[number]
    end_ns = now_ns // step_ns * step_ns + step_ns
    start_ns = end_ns - LIVE_POINTS * step_ns
    return [
        MetricQuery(chosen, start_ns, end_ns, [label], function, step_ns, range_steps),
        LogQuery(chosen, now_ns - LIVE_POINTS * step_ns, now_ns, limit),
    ]


def random_query(rng: random.Random, sample: Entry) -> Query:
    """Return a random query whose time range contains `sample`."""
    filter_ = random_filter(rng, sample)
    lengths_ns = (0, 1, 7 * MINUTE_NS, 3 * HOUR_NS, 3 * DAY_NS, 3 * DAY_NS)
    start_ns = sample.timestamp_ns - rng.choice(lengths_ns)
    end_ns = sample.timestamp_ns + rng.choice(lengths_ns) + 1
    if rng.random() < 0.4:
        limit = rng.choice((1, 20, 1000))
        direction = rng.choice(("forward", "backward"))
        return LogQuery(filter_, start_ns, end_ns, limit, direction)
    names = ["service_name", "host", "detected_level", "pod"]
    functions = ["count_over_time", "count_over_time", "bytes_over_time"]
    if filter_.parser:
        names += ["level", "status"]
        functions += UNWRAPPING
    step_ns = rng.choice((5 * MINUTE_NS, 7 * MINUTE_NS, HOUR_NS, DAY_NS))
    return MetricQuery(
        filter_,
        start_ns // step_ns * step_ns,
        (end_ns // step_ns + 1) * step_ns,
        by=rng.sample(names, rng.randint(1, 2)),
        function=rng.choice(functions),
        step_ns=step_ns,
        range_steps=rng.choice((1, 1, 3)),
    )
