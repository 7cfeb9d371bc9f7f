"""Logs in which nearly every line differs, as a workload of `mixed.py`.

Even with numbers and ids masked, few of these lines are alike. Each service has one
format: access logs as text, JSON and logfmt, with many paths, referrers, agents and
names; free text; base64 tokens; and JSON whose keys are optional and in any order.
"""

import base64
import json
import random
import string
from collections.abc import Callable, Iterator
from itertools import accumulate
from typing import ClassVar

import numpy as np
import polars as pl

from bench.workloads.mixed_logs import NS_PER_S
from bench.workloads.queries import ANY_FORMAT, LINE, STEPS, Query
from bench.workloads.reference import Lines, Samples

PODS = 3
LINE_BYTES = 230
FRAME_ROWS = 100_000
WORDS = 20_000
AGENTS = 800
OPTIONAL_KEYS = 40
RARE_RANK = 3_000
ALL = '{service_name=~".+"}'
REQUEST = r'"(?P<method>\w+) \S+ HTTP/1.1" (?P<status>\d+) (?P<took_ms>\d+)'
METHODS = ("GET",) * 7 + ("POST", "POST", "PUT")
STATUSES = (200,) * 15 + (201, 304, 304, 404, 500)


class _Requests:
    """Draws requests, and prints them. Words are as frequent as Zipf's law says."""

    def __init__(self, seed: int) -> None:
        self.rng = rng = random.Random(seed)
        self.words = [
            "".join(rng.choices(string.ascii_lowercase, k=rng.randint(4, 10)))
            for _ in range(WORDS)
        ]
        self._weights = [*accumulate(1 / rank for rank in range(1, WORDS + 1))]
        self._agents = [
            f"Mozilla/5.0 ({self._text('; ', 4)}) {self._text(' ', 3).title()}/{n}.0"
            for n in range(AGENTS)
        ]

    def _text(self, separator: str, words_max: int) -> str:
        count = self.rng.randint(1, words_max)
        words = self.rng.choices(self.words, cum_weights=self._weights, k=count)
        return separator.join(words)

    def drawn(self) -> dict:
        rng = self.rng
        query = f"?q={self._text('+', 2)}" if rng.random() < 0.2 else ""
        return {
            "client": ".".join(map(str, rng.randbytes(4))),
            "user": self._text(".", 2),
            "method": rng.choice(METHODS),
            "path": f"/{self._text('/', 4)}{query}",
            "status": rng.choice(STATUSES),
            "took_ms": int(rng.lognormvariate(4, 1.2)),
            "referrer": f"https://{self._text('.', 2)}.example/{self._text('/', 3)}",
            "agent": self._agents[int(AGENTS * rng.random() ** 3)],
        }

    def formats(self) -> dict[str, Callable[[dict], str]]:
        return {
            "access": (
                '{client} - {user} "{method} {path} HTTP/1.1" {status} {took_ms}'
                ' "{referrer}" "{agent}"'
            ).format_map,
            "json": json.dumps,
            "logfmt": (
                'client={client} user={user} method={method} path="{path}"'
                ' status={status} took_ms={took_ms} agent="{agent}"'
            ).format_map,
            "text": lambda each: f"<{each['user']}> {self._text(' ', 50)}",
            "tokens": self._with_token,
            "irregular": self._irregular,
        }

    def _with_token(self, request: dict) -> str:
        token = base64.b64encode(self.rng.randbytes(self.rng.randint(60, 180))).decode()
        return f"issued {token} to {request['user']} in {request['took_ms']} ms"

    def _irregular(self, request: dict) -> str:
        keys = self.rng.sample(self.words[:OPTIONAL_KEYS], self.rng.randint(0, 6))
        pairs = [*request.items(), *((key, self._text(" ", 2).split()) for key in keys)]
        self.rng.shuffle(pairs)
        return json.dumps(dict(pairs))


class VariedLogs:
    """About `megabytes` of lines in [start_ns, end_ns)."""

    metadata: ClassVar = {}

    def __init__(
        self, *, seed: int, megabytes: float, start_ns: int, span_ns: int
    ) -> None:
        self.start_ns = start_ns
        self.end_ns = start_ns + span_ns
        self._requests = _Requests(seed)
        self.streams = [
            {"service_name": service, "pod": f"{service}-{pod}"}
            for service in self._requests.formats()
            for pod in range(PODS)
        ]
        self._seed = seed
        self._rows = round(megabytes * 1e6 / LINE_BYTES)
        self._step_s = span_ns // NS_PER_S // STEPS

    def frames(self) -> Iterator[pl.DataFrame]:
        return map(self._frame, range(0, self._rows, FRAME_ROWS))

    def _frame(self, first: int) -> pl.DataFrame:
        rows = np.arange(first, min(first + FRAME_ROWS, self._rows))
        rng = self._requests.rng
        formats = [*self._requests.formats().values()]
        rng.seed(f"{self._seed} {first}")
        stream = rng.choices(range(len(self.streams)), k=len(rows))
        requests = [self._requests.drawn() for _ in rows]
        lines = [formats[s // PODS](r) for s, r in zip(stream, requests, strict=True)]
        apart_ns = (self.end_ns - self.start_ns) // self._rows
        return pl.DataFrame(self.streams)[stream].with_columns(
            *pl.DataFrame(requests).select("method", "status", "took_ms"),
            stream=np.array(stream),
            timestamp_ns=self.start_ns + 1 + rows * apart_ns,
            line=pl.Series(lines),
        )

    def queries(self) -> list[Query]:
        return [*self._searches(), *self._fields()]

    def _searches(self) -> Iterator[Query]:
        common = self._requests.words[5]
        rare = self._requests.words[RARE_RANK]
        for name, operator, text, kind in (
            ("newest_with_word", "|=", common, "limit"),
            ("rare_word", "|=", rare, "scan"),
            ("word_in_any_case", "|~", f"(?i){rare}", "scan"),
        ):
            logql = f'{ALL} {operator} "{text}"'
            where = LINE.str.contains(text)
            yield Query.over(self, name, logql, Lines(), where, kind=kind)
        yield Query.over(
            self, "count_of_word",
            f'sum(count_over_time({ALL} |= "{common}" [{self._step_s}s]))',
            Samples(self._step_s), LINE.str.contains(common),
        )  # fmt: skip

    def _fields(self) -> Iterator[Query]:
        step_s = self._step_s
        for name, service, parser in (
            ("pattern", "access", '| pattern `<_> "<method> <_>" <status> <took_ms> `'),
            ("regexp", "access", f"| regexp `{REQUEST}`"),
            ("json", "json", "| json"),
            ("any_format", "json", ANY_FORMAT),
            ("logfmt", "logfmt", "| logfmt"),
            ("irregular", "irregular", "| json"),
        ):  # fmt: skip
            logs = f'{{service_name="{service}"}} {parser}'
            streams = pl.col("service_name") == service
            yield Query.over(
                self, f"count_by_{name}",
                f"sum by (status) (count_over_time({logs} [{step_s}s]))",
                Samples(step_s, {"status": "status"}), streams=streams,
            )  # fmt: skip
            yield Query.over(
                self, f"max_of_{name}",
                f"max_over_time({logs} | unwrap took_ms [{step_s}s]) by (method)",
                Samples(step_s, {"method": "method"}, pl.max("took_ms")),
                streams=streams,
            )  # fmt: skip
            yield Query.over(
                self, f"newest_by_{name}", f"{logs} | status >= 500", Lines(100),
                pl.col("status") >= 500, streams=streams, kind="limit",
            )  # fmt: skip
