"""Random entries of mixed formats, each with the fields that a parser must find.

Each entry records the fields in its line, so the model needs no parser of its own.
"""

import json
import random
import re
from collections.abc import Mapping
from dataclasses import dataclass

SECOND_NS = 1_000_000_000
MINUTE_NS = 60 * SECOND_NS
HOUR_NS = 60 * MINUTE_NS
DAY_NS = 24 * HOUR_NS

SERVICES = ("api", "web", "jobs", "mixed")
LEVELS = ("info", "info", "info", "warn", "error")
STATUSES = ("200", "200", "200", "404", "500")
WORDS = (
    "cart",
    "Timeout",
    "timeout",
    "password=hunter2",
    "übergeben",
    "支払い完了",
    "☃ 😀",
    'said "no"',
    "C:\\temp",
    "<a&b>",
)
ID = re.compile(rb"id[0-9a-f]{32}")

Pairs = tuple[tuple[str, str], ...]
Row = tuple[Pairs, int, str, Pairs]
"""An entry as the store returns it: stream labels, timestamp, line and metadata."""


@dataclass(frozen=True, slots=True, eq=False)
class Entry:
    """One entry; its line is unique.

    Attributes:
        id: a string that only this line contains.
        labels: its stream labels and its metadata, with `detected_level`.
        parser: "json" or "logfmt", whichever extracts `fields` from the line; "" for
            plain text. Any other parser extracts none of these fields.
    """

    id: str
    stream: Pairs
    timestamp_ns: int
    line: str
    metadata: Mapping[str, str]
    labels: Mapping[str, str]
    parser: str
    fields: Mapping[str, str]
    row: Row

    def __repr__(self) -> str:
        return f"{dict(self.stream)} {self.timestamp_ns} {self.line[:60]!r}"


def random_entries(
    rng: random.Random, count: int, *, service: str, span: range, is_tidy: bool = False
) -> list[Entry]:
    """Return entries of one service with timestamps in the span, not in order.

    Args:
        is_tidy: whether all lines must be in the service's format.
    """
    hosts = rng.sample(("a", "b", "c"), 1 if is_tidy else 2)
    streams = [(("host", host), ("service_name", service)) for host in hosts]
    formats = {"api": ["json"], "web": ["logfmt"], "jobs": [""]}.get(
        service, ["json", "logfmt", ""]
    )
    entries = []
    for _ in range(count):
        is_odd = not is_tidy and rng.random() < 0.03
        parser = "" if is_odd else rng.choice(formats)
        timestamp_ns = _timestamp_ns(rng, span)
        entries.append(_entry(rng, rng.choice(streams), timestamp_ns, parser))
    return entries


def _timestamp_ns(rng: random.Random, span: range) -> int:
    """Return a random timestamp in the span.

    Some fall exactly on the start of a day, query step or rollup interval, or 1 ns
    later.
    """
    timestamp_ns = rng.choice(span)
    if rng.random() < 0.1:
        unit_ns = rng.choice((SECOND_NS, 5 * MINUTE_NS, HOUR_NS))
        rounded_ns = timestamp_ns // unit_ns * unit_ns + rng.choice((0, 0, 1))
        return rounded_ns if rounded_ns in span else timestamp_ns
    return timestamp_ns


def _entry(rng: random.Random, stream: Pairs, timestamp_ns: int, parser: str) -> Entry:
    id_ = f"id{rng.getrandbits(128):032x}"
    level, status = rng.choice(LEVELS), rng.choice(STATUSES)
    took, words = rng.randrange(2000), " ".join(rng.choices(WORDS, k=2))
    # Variables are only stored if their columns are small relative to the lines.
    session = f"{rng.getrandbits(320):080x}"
    fields = {"level": level, "status": status, "http_ms": str(took)}
    if parser == "json":
        value = {"level": level, "status": int(status), "http": {"ms": took}}
        value |= {"id": id_, "tags": [1, {"a": None}], "msg": words, "s": session}
        line = json.dumps(value, ensure_ascii=rng.random() < 0.2)
    elif parser == "logfmt":
        trap = " after level=error" if rng.random() < 0.01 else ""
        message = json.dumps(words + trap, ensure_ascii=False)
        line = f"level={level} status={status} http_ms={took} id={id_} msg={message}"
        line += f" s={session}"
    else:
        line = f"job {id_} {words}" + rng.choice(("", "", "\n\tat Pay.java:42", " {"))
        level, fields = "unknown", {}
    metadata = {}
    if not parser or rng.random() < 0.05:
        metadata = {"pod": f"pod-{rng.randrange(3)}", "trace_id": session[:32]}
    stored = {**metadata, "detected_level": level}
    row = (stream, timestamp_ns, line, tuple(sorted(stored.items())))
    labels = dict(stream) | stored
    return Entry(id_, stream, timestamp_ns, line, metadata, labels, parser, fields, row)


def push_body(entries: list[Entry]) -> bytes:
    streams: dict[Pairs, list] = {}
    for entry in entries:
        value = [str(entry.timestamp_ns), entry.line, entry.metadata]
        streams.setdefault(entry.stream, []).append(value)
    body = [{"stream": dict(key), "values": values} for key, values in streams.items()]
    return json.dumps({"streams": body}).encode()
