"""A push, an import and the feeder get the same entries and warnings from a text."""

import json
from types import SimpleNamespace

import pytest
from fakes.entry_batches import rows_of
from fakes.imports import decoded
from fakes.memory_store import MemoryStore
from generated_logs import generated_log

from loki_py.api.push.lines_decoder import decode_lines
from loki_py.api.push.lines_parameters import LinesParameters
from loki_py.config.limits import Limits
from loki_py.config.zones import parse_zone
from loki_py.importing.buckets.abc import Version
from loki_py.importing.feeder.events import ObjectRef
from loki_py.importing.feeder.ledger import Ledger
from loki_py.importing.feeder.reader import (
    OBJECT_METADATA,
    ObjectProgress,
    ObjectReader,
)
from loki_py.importing.feeder.routing import Prefix, Route
from loki_py.importing.notes import Notes
from loki_py.importing.options import FileOptions, Unreadable
from loki_py.model.backfill import BackfillResult

T, NOW_NS = "2024-03-01T10:00:00", 1_709_290_000 * 10**9
RECORDS = [{"time": f"{T}.{n}Z", "level": "warn", "msg": f"m{n}"} for n in range(3)]
BODIES = [
    json.dumps(RECORDS),
    json.dumps({"id": 7, "records": RECORDS}, indent=2),
    "".join(map(json.dumps, RECORDS)),
    json.dumps(RECORDS).replace("time", "published"),
    "1709287200.120 81 10.0.0.1 TCP_MISS/200\n1709287201.500 9 10.0.0.2 TCP_HIT/200",
    f"{T} ERROR query failed:\nSELECT *\nFROM t\n{T} INFO next",
    f"\tat A.b(A.java:1)\n{T} panic: no\n\ngoroutine 1 [running]:\nexit status 2",
    'date=2024-03-01 time=05:00:00 devname="fw" tz="-0500"',
    f'time={T} user_tz="-0500" a=b',
    '"Time","Line","tsNs"\n' + "2024-03-01 05:00:00,a,1709287200250000000\n" * 2,
    json.dumps({"log": "a\n", "stream": "stderr", "time": f"{T}Z"}),
    "\n".join(f"20240201T10000{n}Z \x1b[31mWARN\x1b[0m a" for n in range(3)),
    f"{T}Z stdout P a\n{T}Z stdout F b\n{T}Z stderr F c",
]
FILE_LABELS = "filename", "service_name"


def comparable(rows, warnings):
    """Leave out what names the source, and the advice on options."""
    entries = [
        (
            time,
            line,
            labels | dict.fromkeys(FILE_LABELS),
            metadata | {OBJECT_METADATA: ""},
        )
        for labels, time, line, metadata in rows
    ]
    return sorted(entries, key=lambda each: each[:2]), [
        w.split("; ")[0] for w in warnings
    ]


def rows_in(*batches):
    return [(*row[:3], row[3] | row[4]) for each in batches for row in rows_of(each)]


def imported(data, zone, now_ns):
    notes = Notes()
    rows = decoded(data, notes=notes, zone=parse_zone(zone), modified_ns=now_ns)
    if notes.problems:
        raise Unreadable(notes.problems[0])
    return comparable(rows, notes.warnings)


def pushed(data, zone, now_ns):
    given = LinesParameters(timezone=zone)
    batch, warnings, _ = decode_lines(lambda: [data], given, Limits(), now_ns)
    return comparable(rows_in(batch), warnings)


def fed(data, zone, now_ns):
    ref, batches = ObjectRef("logs", "app.log"), []
    bucket = SimpleNamespace(
        version_of=lambda _: Version(ref.key, "etag", len(data), now_ns),
        range_of=lambda _, offset, end: data[offset:end],
    )

    def sink(_tenant, batch):
        batches.append(batch)
        return BackfillResult(stored=len(batch))

    reader = ObjectReader({"logs": bucket}, Ledger(MemoryStore()), sink, lambda _: None)
    route = Route(Prefix("logs", ""), "t", FileOptions(zone=parse_zone(zone)))
    reader.read(reading := ObjectProgress(ref, route), is_retry=False)
    return comparable(rows_in(*batches), reading.notes.warnings)


@pytest.mark.parametrize("body", BODIES)
def test_all_three_read_a_body_alike(body):
    given = body.encode(), "UTC", NOW_NS

    assert pushed(*given) == imported(*given) == fed(*given)


@pytest.mark.parametrize(
    "seeds",
    [
        range(100, 130),
        pytest.param(
            range(130, 1_000), marks=[pytest.mark.nightly, pytest.mark.timeout(1_800)]
        ),
    ],
    ids=str,
)
def test_all_three_read_a_generated_log_alike(seeds):
    for seed in seeds:
        log = generated_log(seed)
        now_ns = (int(max(e.time for e in log.events).timestamp()) + 3_000) * 10**9
        given = log.text.encode(), log.zone.key, now_ns
        try:
            wanted = imported(*given)
        except Unreadable:
            continue  # a push is then read line by line
        assert pushed(*given) == wanted == fed(*given), (seed, log.description)
