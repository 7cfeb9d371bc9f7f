"""Real logs as a workload of `mixed.py`, with queries that are derived from them.

A file has a JSON object on each line, with `labels`, `ns`, `line` and optionally
`metadata`; it may be compressed with xz. Every stream has a `service_name`. The entries
of each file keep their order and are spread over the workload's time range; long gaps
between them are shortened first.
"""

import lzma
import re
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec
import numpy as np
import polars as pl

from bench.workloads.mixed_logs import HOUR_NS, NS_PER_S
from bench.workloads.queries import ANY_FORMAT, LINE, STEPS, Query
from bench.workloads.reference import (
    TIMESTAMP,
    Entries,
    Estimate,
    Lines,
    Names,
    Samples,
)

GAP_NS_MAX = NS_PER_S
SAMPLED_LINES = 5_000
SHORT_ID_CHARACTERS = 12
FIELD_VALUES_MAX = 50
"""The maximum number of distinct values in a field that queries group by."""
STATUS_KEY = r'"([\w.]*(?:status|code)\w*)": ?[1-5][0-9][0-9][,}]'
DURATION_KEY = r'"([\w.]*(?:took|duration|latency|elapsed)\w*)": ?[0-9]+[,}]'
SESSION_KEY = r'"([\w.]*(?:session|user|client)\w*)": ?"[^"]+"'
"""How the keys of a JSON line's status, duration and session are recognized."""
INSIGHT_NS = 4 * HOUR_NS
NUMBER = r"\b(?P<n>[0-9]{2,3})\b"
BRACKETED = r"\[(?P<n>[A-Za-z]+)\]"
SECOND_WORD = "<_> <n> <_>"
LABEL_NAME = "[a-z]+(_[a-z]+)*"
ALL = '{service_name=~".+"}'
SERVICE = pl.col("service_name")


class Record(msgspec.Struct):
    labels: dict[str, str]
    ns: int
    line: str
    metadata: dict[str, str] | None = None


class RealLogs:
    """Log files mapped onto [start_ns, end_ns), as frames like those of `Workload`."""

    def __init__(self, files: Sequence[Path], *, start_ns: int, span_ns: int) -> None:
        self.start_ns, self.end_ns = start_ns, start_ns + span_ns
        by_file = [*map(records_of, files)]
        records = [record for each in by_file for record in each]
        numbers: dict[tuple, int] = {}
        stream = [
            numbers.setdefault(tuple(sorted(record.labels.items())), len(numbers))
            for record in records
        ]
        self.streams = [*map(dict, numbers)]
        names = sorted({name for record in records for name in record.metadata or ()})
        self.metadata = {name: f"metadata.{name}" for name in names}
        shares = np.concatenate([_shares_of_time(each) for each in by_file])
        services = pl.Series([labels["service_name"] for labels in self.streams])
        frame = pl.DataFrame({
            "file": np.repeat(np.arange(len(by_file)), [*map(len, by_file)]),
            "stream": stream,
            "service_name": services[stream],
            "timestamp_ns": (shares * (span_ns - len(records) - 1)).astype(np.int64),
            "line": [record.line for record in records],
            **{
                column: [(record.metadata or {}).get(name) for record in records]
                for name, column in self.metadata.items()
            },
        })  # fmt: skip
        rising = TIMESTAMP + pl.int_range(pl.len()) + start_ns + 1
        self._frame = frame.sort(TIMESTAMP, maintain_order=True).with_columns(rising)
        self._sample = self._frame.gather_every(len(records) // SAMPLED_LINES + 1)
        self._step_s = span_ns // NS_PER_S // STEPS
        self._field, self._json_services = self._json_field()
        self._status, self._duration = map(self._key, (STATUS_KEY, DURATION_KEY))
        self._frame = self._frame.with_columns(
            field=LINE.str.json_path_match(f"$.{self._field or 'none'}"),
            regexp=LINE.str.extract(NUMBER),
            regexp_word=LINE.str.extract(BRACKETED),
            pattern=LINE.str.extract("^[^ ]* ([^ ]*)"),
            status=_value_at(self._status),
            duration=_value_at(self._duration).cast(pl.Float64, strict=False),
        )

    def frames(self) -> Iterator[pl.DataFrame]:
        yield self._frame

    def queries(self) -> list[Query]:
        kinds = (
            self._limited, self._searches, self._counts, self._parsed, self._requests,
            self._distinct, self._insights, self._index,
        )  # fmt: skip
        return [query for kind in kinds for query in kind()]

    def _key(self, pattern: str) -> str:
        """Return the most frequent top-level key that the pattern captures, or ""."""
        keys = self._sample["line"].str.extract(pattern).drop_nulls()
        counts = {
            key: self._sample.select(_value_at(key).count()).item()
            for key in keys.unique().sort()
        }
        return max(filter(counts.get, counts), key=counts.get, default="")

    def _word(self, share: float) -> str:
        """Return the word that occurs in the fraction of lines closest to `share`."""
        words = self._sample["line"].str.extract_all(r"\b[A-Za-z]{5,}\b").list.unique()
        counts = words.explode().drop_nulls().value_counts()
        distance = (pl.col("count") - share * len(self._sample)).abs()
        return counts.sort(distance, "line")["line"].first() or "missing"

    def _json_field(self) -> tuple[str, list[str]]:
        """Return a frequent low-cardinality JSON field, and the services using it."""
        found = []
        for service, line in self._sample.select(SERVICE, LINE).iter_rows():
            found += [(service, *pair) for pair in _plain_fields_of(line)]
        fields = pl.DataFrame(found, ["service", "name", "value"], orient="row")
        best = (
            fields.group_by("name")
            .agg(pl.len(), pl.col("service").unique(), pl.col("value").n_unique())
            .filter(pl.col("value").is_between(2, FIELD_VALUES_MAX))
            .sort("len", "name")
        )
        labels = {name for each in self.streams for name in each} | {*self.metadata}
        for name, _, services, _ in best.reverse().iter_rows():
            if name not in labels:
                return name, sorted(services)
        return "", []

    def _limited(self) -> Iterator[Query]:
        common, rare = self._word(0.2), self._word(0.002)
        has_common = LINE.str.contains(common)
        every = pl.lit(True)
        for name, stages, twin, where in (
            ("newest_of_all", "", "", every),
            ("newest_parsed", ANY_FORMAT, "", every),
            ("newest_with_word", f'|= "{common}"', f'~"{common}"', has_common),
            ("newest_without_word", f'!= "{common}"', f'-~"{common}"', ~has_common),
        ):
            yield Query.over(
                self, name, f"{ALL} {stages}", Lines(), where, kind="limit",
                logsql=f"{ALL} {twin}",
            )  # fmt: skip
        yield self._search("rare_word", "|=", rare, f'~"{rare}"')

    def _search(self, name: str, operator: str, text: str, twin: str) -> Query:
        logql = f'{ALL} {operator} "{text}"'
        where = LINE.str.contains(text)
        return Query.over(self, name, logql, Lines(), where, logsql=f"{ALL} {twin}")

    def _searches(self) -> Iterator[Query]:
        ids = self._sample["line"].str.extract(r"\b([0-9a-f]{16,})\b").drop_nulls()
        if len(ids):
            long, short = ids[len(ids) // 2], ids[len(ids) // 3][:SHORT_ID_CHARACTERS]
            yield self._search("id_in_lines", "|=", long, f'"{long}"')
            yield self._search("short_id_in_lines", "|=", short, f'"{short}"*')
            named = self._sample["line"].str.extract(rf"(\w*[-:= ]+{short})")
            for text in named.drop_nulls().head(1):
                yield self._search("short_id_with_name", "|=", text, f'"{text}"*')
        counts = {
            name: self._sample[column].drop_nulls().n_unique()
            for name, column in self.metadata.items()
            if re.fullmatch(LABEL_NAME, name)
        }
        if any(counts.values()):
            name = max(counts, key=counts.get)
            values = self._sample[self.metadata[name]].drop_nulls()
            value = values[len(values) // 2]
            logql = f"{ALL} | {name}={_quoted(value)}"
            where = pl.col(self.metadata[name]) == value
            twin = f"{ALL} {name}:={_quoted(value)}"
            yield Query.over(self, "id_in_metadata", logql, Lines(), where, logsql=twin)
        word = f"(?i){self._word(0.001)}"
        yield self._search("word_in_any_case", "|~", word, f'~"{word}"')

    def _counts(self) -> Iterator[Query]:
        step_s, by = self._step_s, {"service_name": "service_name"}
        levels = "level", "detected_level"
        yield Query.over(
            self, "volume_histogram",
            f"sum by ({', '.join(levels)}) (count_over_time({ALL} [{step_s}s]))",
            Samples(step_s, summed_over=levels), logsql=_counted(ALL, step_s, "level"),
        )  # fmt: skip
        yield Query.over(
            self, "bytes_by_service",
            f"sum by (service_name) (bytes_over_time({ALL} [{step_s}s]))",
            Samples(step_s, by, pl.col("line_bytes").sum()),
        )  # fmt: skip
        # Shapes have no rule for `decolorize`.
        parsed = f"{ALL} | decolorize {ANY_FORMAT}"
        yield Query.over(
            self, "parse_every_line",
            f"sum by (no_field) (count_over_time({parsed} [{step_s}s]))",
            Samples(step_s),
        )  # fmt: skip
        word, words = self._word(0.05), "(?i)error|exception|fail"
        hour = self.start_ns + 13 * HOUR_NS, self.start_ns + 14 * HOUR_NS
        for name, stage, text, times in (
            ("word_by_service", "|=", word, None),
            ("errors_by_service", "|~", words, None),
            ("errors_of_one_hour", "|~", words, hour),
        ):
            step_s = 300 if times else self._step_s
            counted = f'count_over_time({ALL} {stage} "{text}" [{step_s}s])'
            yield Query.over(
                self, name, f"sum by (service_name) ({counted})",
                Samples(step_s, by), LINE.str.contains(text), times=times,
                logsql=_counted(f'{ALL} ~"{text}"', step_s, "service_name"),
            )  # fmt: skip

    def _parsed(self) -> Iterator[Query]:
        step_s = self._step_s
        busiest = self._frame["service_name"].mode().sort()[0]
        selector = f"{{service_name={_quoted(busiest)}}}"
        for column, stage, twin in (
            ("regexp", f"regexp `{NUMBER}`", f"extract_regexp `{NUMBER}`"),
            ("regexp_word", f"regexp `{BRACKETED}`", f"extract_regexp `{BRACKETED}`"),
            ("pattern", f"pattern `{SECOND_WORD}`", f"extract `{SECOND_WORD}`"),
        ):
            values = self._frame.filter(service_name=busiest)[column]
            if column == "regexp" or values.n_unique() <= FIELD_VALUES_MAX:
                yield Query.over(
                    self, f"count_by_{column}",
                    f"sum by (n) (count_over_time({selector} | {stage} [{step_s}s]))",
                    Samples(step_s, {"n": column}), streams=busiest == SERVICE,
                    logsql=_counted(f"{selector} | {twin}", step_s, "n"),
                )  # fmt: skip
        if name := self._field:
            services = "|".join(map(pl.escape_regex, self._json_services))
            selector = f"{{service_name=~{_quoted(services)}}}"
            parsed = f"{selector} | json"
            yield Query.over(
                self, "count_by_json_field",
                f'sum by ({name}) (count_over_time({parsed} | {name}!="" [{step_s}s]))',
                Samples(step_s, {name: "field"}), pl.col("field") != "",
                streams=SERVICE.is_in(self._json_services),
                logsql=_counted(f"{selector} {name}:*", step_s, name),
            )  # fmt: skip

    def _requests(self) -> Iterator[Query]:
        """Yield queries of the status and duration, for the service that logs most."""
        logged = self._frame.drop_nulls("status")["service_name"]
        if logged.is_empty():
            return
        service, step_s = logged.mode().sort()[0], self._step_s
        selector, key = f"{{service_name={_quoted(service)}}}", self._status
        status, duration = (re.sub(r"\W", "_", k) for k in (key, self._duration))
        parsed = f'{selector} | json | __error__=""'
        picked = f'{selector} | json code=`[{_quoted(key)}]` | __error__=""'
        unwrapped = f'{parsed} | {duration}!="" | unwrap {duration}'
        word = f"(?i){self._word(0.001)}"
        by_status = _counted(f"{selector} {_quoted(key)}:*", step_s, _quoted(key))
        took = _quoted(self._duration)
        for name, logql, reference, where, twin in (
            (
                "count_by_json_status",
                f'sum by ({status}) (count_over_time({parsed} | {status}!="" [$step]))',
                Samples(step_s, {status: "status"}), pl.col("status").is_not_null(),
                by_status,
            ),
            (
                "count_by_json_path",
                f'sum by (code) (count_over_time({picked} | code!="" [$step]))',
                Samples(step_s, {"code": "status"}), pl.col("status").is_not_null(),
                by_status,
            ),
            (
                "max_of_json_duration",
                f"max_over_time({unwrapped} [$step]) by ()",
                Samples(step_s, value=pl.max("duration")),
                pl.col("duration").is_not_null(),
                f"{selector} {took}:* | stats by (_time:{step_s}s) max({took}) value",
            ),
            (
                "word_of_one_service",
                f'sum(count_over_time({selector} |~ "{word}" [$step]))',
                Samples(step_s), LINE.str.contains(word),
                _counted(f'{selector} ~"{word}"', step_s),
            ),
        ):  # fmt: skip
            if duration or "duration" not in name:
                text = logql.replace("$step", f"{step_s}s")
                streams = service == SERVICE
                yield Query.over(
                    self, name, text, reference, where, streams=streams, logsql=twin
                )

    def _distinct(self) -> Iterator[Query]:
        """Yield a count of the values of an id that repeats, such as a session."""
        key = self._key(SESSION_KEY)
        if not key:
            return
        has_key = self._sample.filter(_value_at(key).is_not_null())
        service = has_key["service_name"].mode().sort()[0]
        selector, name = f"{{service_name={_quoted(service)}}}", re.sub(r"\W", "_", key)
        span_s = (self.end_ns - self.start_ns) // NS_PER_S
        parsed = f'{selector} | json | __error__="" | {name}!=""'
        yield Query.over(
            self, "distinct_json_values",
            f"count(sum by ({name}) (count_over_time({parsed} [{span_s}s])))",
            Samples(span_s, value=_value_at(key).n_unique()), _value_at(key) != "",
            streams=service == SERVICE, route="query",
            logsql=f"{selector} | stats count_uniq({_quoted(key)}) value",
        )  # fmt: skip

    def _insights(self) -> Iterator[Query]:
        yield Query.over(
            self, "patterns", ALL, Estimate(), kind="insight", route="patterns"
        )
        times = self.end_ns - INSIGHT_NS, self.end_ns
        for name in ("changes", "fields"):
            yield Query.over(
                self, name, ALL, Estimate(), times=times, kind="insight",
                route=f"insights/{name}",
            )  # fmt: skip

    def _index(self) -> Iterator[Query]:
        yield Query.over(
            self, "stats", ALL, Entries(), kind="index", route="index/stats"
        )
        for name, route in (
            ("label_values", "label/service_name/values"),
            ("series", "series"),
            ("volume", "index/volume"),
        ):
            names = Names("service_name")
            yield Query.over(self, name, ALL, names, kind="index", route=route)


def records_of(file: Path) -> list[Record]:
    """Return the entries in order of time; exit if the file is invalid."""
    decoder, records, number = msgspec.json.Decoder(Record, strict=False), [], 0
    try:
        with (lzma.open if file.suffix == ".xz" else open)(file, "rb") as lines:
            for number, line in enumerate(lines, 1):
                records += [decoder.decode(line)] if line.strip() else []
                if records and not records[-1].labels.get("service_name"):
                    sys.exit(f"{file}, line {number}: no label service_name")
    except (OSError, EOFError, lzma.LZMAError, msgspec.DecodeError) as error:
        sys.exit(f"{file}, line {number}: {error}")
    if not records:
        sys.exit(f"{file} has no entries")
    return sorted(records, key=lambda record: record.ns)


def _counted(logsql: str, step_s: int, *names: str) -> str:
    groups = ", ".join([f"_time:{step_s}s", *names])
    return f"{logsql} | stats by ({groups}) count() value"


def _value_at(key: str) -> pl.Expr:
    """Return the value of a top-level JSON key in each line, or null."""
    return LINE.str.json_path_match(f"$['{key or 'none'}']")


def _quoted(text: str) -> str:
    return msgspec.json.encode(text).decode()


def _shares_of_time(records: Sequence[Record]) -> np.ndarray:
    """Return the time of each record as a number from 0 to 1."""
    times_ns = np.array([record.ns for record in records])
    elapsed_ns = np.diff(times_ns, prepend=times_ns[0]).clip(max=GAP_NS_MAX).cumsum()
    return elapsed_ns / (elapsed_ns[-1] + 1)


def _plain_fields_of(line: str) -> list[tuple[str, str]]:
    """Return a JSON line's top-level string fields that have valid label names."""
    try:
        fields = msgspec.json.decode(line, type=dict)
    except msgspec.DecodeError:
        return []
    return [
        (name, value)
        for name, value in fields.items()
        if isinstance(value, str) and re.fullmatch(LABEL_NAME, name)
    ]
