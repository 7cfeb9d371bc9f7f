"""Generate log lines of one format, for benchmarks that do not vary line content.

A line is logfmt of about 210 bytes with a random trace id, user and duration, or its
JSON equivalent with the same fields. A stream has the labels app (app0 to app19), env
(prod for three of four streams), region (four equally frequent values) and pod.
"""

import functools
import re
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime

import numpy as np
import numpy.typing as npt
import polars as pl

from bench.workloads.bodies import Body, json_of, protobuf_of

NS_PER_S = 1_000_000_000
APPS_COUNT = 20
REGIONS = ("eu-north", "eu-west", "us-east", "us-west")
PATHS = (
    "/api/v1/cart", "/api/v1/orders", "/api/v1/users", "/api/v1/login",
    "/api/v2/search", "/api/v2/items", "/healthz", "/static/app.js",
)  # fmt: skip
METHODS = ("GET", "GET", "GET", "POST", "PUT", "DELETE")
STATUSES = (200, 201, 204, 301, 400, 404, 500, 503)
STATUS_SHARES = (0.70, 0.08, 0.05, 0.04, 0.04, 0.05, 0.03, 0.01)
LEVELS = {s: "error" if s >= 500 else "warn" if s >= 400 else "info" for s in STATUSES}

LOGFMT = (
    "ts={second}.{fraction:09d}Z level={level} caller=http/server.go:{code} "
    "method={method} path={path} status={status} duration={duration:.3f}ms "
    'bytes={size} user=u{user} trace_id={trace} msg="request served"'
)
JSON = (
    '{{"ts":"{second}.{fraction:09d}Z","level":"{level}","caller":"http/server.go:'
    '{code}","method":"{method}","path":"{path}","status":{status},"duration":"'
    '{duration:.3f}ms","bytes":{size},"user":"u{user}","trace_id":"{trace}",'
    '"msg":"request served"}}'
)
SHAPES = {"logfmt": LOGFMT, "json": JSON}


@dataclass(frozen=True)
class Workload:
    """The lines to push, and how they are split into streams and bodies.

    Attributes:
        lines_count: the total over all bodies.
        streams_count: the number of streams; all get the same number of lines.
        body_lines: the number of lines in one push body.
        body_streams: the number of streams in one push body.
        start_ns, end_ns: all timestamps are in [start_ns, end_ns), ascending.
        line_shape: "logfmt" or "json".
    """

    start_ns: int
    end_ns: int
    lines_count: int = 2_000_000
    streams_count: int = 100
    body_lines: int = 5_000
    body_streams: int = 100
    line_shape: str = "logfmt"
    seed: int = 1

    @property
    def bodies_count(self) -> int:
        return self.lines_count // self.body_lines

    def streams(self, body: int) -> Iterator[tuple[dict[str, str], list]]:
        """Yield the streams of one body: labels, and (timestamp ns, line) pairs."""
        share = self.body_lines // self.body_streams
        span = (self.end_ns - self.start_ns) // self.bodies_count
        begin = self.start_ns + body * span
        step = span // self.body_lines
        columns = _columns(self.body_lines, seed=(self.seed, body))
        shape = SHAPES[self.line_shape]
        for position in range(self.body_streams):
            number = (body * self.body_streams + position) % self.streams_count
            pairs = []
            for k in range(share):
                row = k * self.body_streams + position
                timestamp = begin + row * step
                pairs.append((timestamp, _line(shape, timestamp, columns, row)))
            yield labels_of(number), pairs

    def needle(self) -> str:
        """Return a trace id that occurs in one line, in the middle of the workload."""
        middle = self.bodies_count // 2
        return _columns(self.body_lines, seed=(self.seed, middle))["trace"][77]


def labels_of(number: int) -> dict[str, str]:
    """Return the labels of one stream."""
    return {
        "app": f"app{number % APPS_COUNT}",
        "env": "dev" if number % 4 == 3 else "prod",
        "region": REGIONS[(number // APPS_COUNT + number) % len(REGIONS)],
        "pod": f"pod-{number:05d}",
    }


def _columns(count: int, *, seed: tuple[int, int]) -> dict[str, list]:
    random = np.random.default_rng(seed)
    traces = random.bytes(16 * count).hex()
    return {
        "status": random.choice(STATUSES, size=count, p=STATUS_SHARES).tolist(),
        "path": random.integers(len(PATHS), size=count).tolist(),
        "method": random.integers(len(METHODS), size=count).tolist(),
        "code": random.integers(40, 400, size=count).tolist(),
        "duration": random.lognormal(3, 1, size=count).tolist(),
        "size": random.integers(100, 99_999, size=count).tolist(),
        "user": random.integers(1, 99_999, size=count).tolist(),
        "trace": [traces[i : i + 32] for i in range(0, 32 * count, 32)],
    }


def logfmt_lines(
    times_ns: npt.NDArray[np.int64], *, seed: tuple[int, int]
) -> pl.Series:
    """Return logfmt lines with these timestamps, built column by column."""
    columns = _columns(len(times_ns), seed=seed)
    status = columns["status"]
    parts = {
        "second": pl.Series(times_ns).cast(pl.Datetime("ns")),
        "level": [LEVELS[each] for each in status],
        "code": columns["code"],
        "method": [METHODS[each] for each in columns["method"]],
        "path": [PATHS[each] for each in columns["path"]],
        "status": status,
        "duration": [f"{each:.3f}" for each in columns["duration"]],
        "size": columns["size"],
        "user": columns["user"],
        "trace": columns["trace"],
    }
    text = re.sub(r"\.\{fraction.*?\}", "", LOGFMT)
    names = re.findall(r"\{(\w+).*?\}", text)
    exprs = [
        pl.col(name).dt.strftime("%Y-%m-%dT%H:%M:%S%.9f")
        if name == "second"
        else pl.col(name)
        for name in names
    ]
    form = re.sub(r"\{.*?\}", "{}", text)
    return pl.DataFrame(parts).select(pl.format(form, *exprs)).to_series()


_seconds: dict[int, str] = {}


def _second(timestamp_s: int) -> str:
    text = _seconds.get(timestamp_s)
    if text is None:
        timestamp = datetime.fromtimestamp(timestamp_s, UTC)
        text = _seconds[timestamp_s] = timestamp.strftime("%Y-%m-%dT%H:%M:%S")
    return text


def _line(shape: str, timestamp_ns: int, columns: dict[str, list], row: int) -> str:
    status = columns["status"][row]
    return shape.format(
        second=_second(timestamp_ns // NS_PER_S),
        fraction=timestamp_ns % NS_PER_S,
        level=LEVELS[status],
        code=columns["code"][row],
        method=METHODS[columns["method"][row]],
        path=PATHS[columns["path"][row]],
        status=status,
        duration=columns["duration"][row],
        size=columns["size"][row],
        user=columns["user"][row],
        trace=columns["trace"][row],
    )


def bodies_of(workload: Workload, *, protobuf: bool) -> Iterator[Body]:
    """Yield every push body of the workload, encoded."""
    make = functools.partial(body_of, workload, protobuf=protobuf)
    with ProcessPoolExecutor() as pool:
        yield from pool.map(make, range(workload.bodies_count), chunksize=8)


def body_of(workload: Workload, number: int, *, protobuf: bool) -> Body:
    """Return one push body of the workload, encoded."""
    streams = list(workload.streams(number))
    size = sum(len(line) for _, pairs in streams for _, line in pairs)
    if protobuf:
        data, kind = protobuf_of(streams), "application/x-protobuf"
    else:
        data, kind = json_of(streams), "application/json"
    return Body(data, kind, workload.body_lines, size)


def workload_until(end_ns: int, **options) -> Workload:
    """Return a one-hour workload that ends at `end_ns`, rounded down to a minute."""
    end_ns -= end_ns % (60 * NS_PER_S)
    return Workload(start_ns=end_ns - 3_600 * NS_PER_S, end_ns=end_ns, **options)
