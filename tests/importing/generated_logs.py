"""Write known events as real programs do, in many formats, zones and languages."""

import csv
import io
import json
import random
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

ZONES = [
    "UTC", "Europe/Berlin", "America/Sao_Paulo", "America/Los_Angeles", "Asia/Kolkata",
    "Asia/Shanghai", "Asia/Bangkok", "Australia/Adelaide", "Asia/Kathmandu",
]  # fmt: skip
MONTHS = [
    "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec",
    "Jan Feb Mär Apr Mai Jun Jul Aug Sep Okt Nov Dez",
    "janv. févr. mars avr. mai juin juil. août sept. oct. nov. déc.",
    "ene feb mar abr may jun jul ago sep oct nov dic",
    "янв фев мар апр мая июн июл авг сен окт ноя дек",
    "tammi helmi maalis huhti touko kesä heinä elo syys loka marras joulu",
]
# `MON` is the month's name in one of the languages above.
TIMES = [
    "%Y-%m-%dT%H:%M:%S.%f%z", "%Y-%m-%d %H:%M:%S,120", "%Y/%m/%d %H:%M:%S",
    "%Y-%m-%d %H:%M:%S.%f %Z", "%Y-%m-%d %H:%M:%S GMT%z", "%d/MON/%Y:%H:%M:%S %z",
    "%d-MON-%Y %H:%M:%S.123", "%d MON %Y %H:%M:%S", "MON %d, %Y %I:%M:%S %p",
    "MON %e %H:%M:%S", "%Y MON %e %H:%M:%S", "%a %b %e %I:%M:%S %p %Z %Y",
    "%a, %d %b %Y %H:%M:%S %z", "%d.%m.%Y %H:%M:%S", "%d/%m/%Y %H:%M:%S",
    "%m/%d/%Y %I:%M:%S %p", "%y/%m/%d %H:%M:%S", "%Y%m%d-%H:%M:%S", "%Y%m%dT%H%M%S%z",
    "%Y年%m月%d日 %H:%M:%S", "%H:%M:%S %Y-%m-%d", "EPOCH.5", "EPOCH500",
]  # fmt: skip
TEXT_LINES = [
    "{time} {LEVEL} {text}",
    "[{time}] [{level}] {text}",
    "{LEVEL:>5} {time} [main] {text}",
    "[{LEVEL}] [pool-1] {time} - {text}",
    "{time} app.{LEVEL}: {text}",
    "\x1b[2m{time}\x1b[0m \x1b[31m{LEVEL}\x1b[0m {text}",
]
TEXTS = [
    "order 1500000123 shipped",
    "redis command INFO timed out, no error",
    "SELECT id, timestamp FROM t WHERE t > '2020-01-01 00:00:00'",
    'größe "a,b"; {x}',
]
TRACES = [
    'Traceback (most recent call last):\n  File "a.py"\nKeyError: 2020-01-01 00:00:00',
    "java.io.IOException: expired at 2031-05-06T07:08:09Z\n\tat a.B.c(B.java:12)",
]
STARTS = [
    "2023-10-28T22:00",
    "2023-11-05T07:00",
    "2023-12-31T09:00",
    "2024-03-03T01:00",
]
"""Before the end of summer time, a new year, and a date that fits both orders."""


@dataclass
class Event:
    time: datetime
    level: str
    text: str
    printed_time: str


@dataclass
class Log:
    """A file, and the events in it in the file's order."""

    text: str
    zone: ZoneInfo
    events: list[Event]
    description: str


def generated_log(seed):
    rng = random.Random(seed)
    zone, layout = ZoneInfo(rng.choice(ZONES)), rng.choice(TIMES)
    months = rng.choice(MONTHS).split()
    time = datetime.fromisoformat(rng.choice(STARTS)).replace(tzinfo=UTC)
    events, step_s_max = [], rng.choice([600, 200_000])
    for number in range(40):
        time += timedelta(seconds=rng.randint(1, step_s_max))
        local = time.astimezone(zone)
        own = layout.replace("MON", months[local.month - 1])
        printed = local.strftime(own.replace("EPOCH", str(int(time.timestamp()))))
        level = rng.choice(["debug", "info", "warn", "error"])
        events.append(Event(time, level, f"#{number}# {rng.choice(TEXTS)}", printed))
    events = events[:: rng.choice([1, 1, -1])]
    write = rng.choice([as_text, as_text, as_json, as_logfmt, as_csv])
    return Log(write(events, rng), zone, events, f"{write.__name__}, {layout}, {zone}")


def as_text(events, rng):
    layout, lines = rng.choice(TEXT_LINES), []
    for each in events:
        each.text += f"\n{rng.choice(TRACES)}" * (rng.random() < 0.15)
        level, time = each.level, each.printed_time
        lines.append(
            layout.format(time=time, level=level, LEVEL=level.upper(), text=each.text)
        )
    return "\n".join(lines)


def records_of(events, rng):
    time, level = (
        rng.choice(["ts", "time", "TimeCreated"]),
        rng.choice(["level", "levelname"]),
    )
    return [
        {
            "order": 1_500_000_000 + rng.randrange(10**8),
            "due_date": f"20{rng.randint(10, 29)}-01-01T00:00:00Z",
            time: each.printed_time,
            "msg": each.text,
            level: each.level.upper(),
        }
        for each in events
    ]


def as_json(events, rng):
    records, indent = records_of(events, rng), rng.choice([None, 2])
    document = rng.choice([records, {"records": records}, None, None])
    if document:
        return json.dumps(document, indent=indent)
    return rng.choice(["\n", ""]).join(
        json.dumps(each, indent=indent) for each in records
    )


def as_logfmt(events, rng):
    return "\n".join(
        " ".join(
            f"{name}={json.dumps(value, ensure_ascii=False)}"
            for name, value in each.items()
        )
        for each in records_of(events, rng)
    )


def as_csv(events, rng):
    records, text = records_of(events, rng), io.StringIO()
    writer = csv.DictWriter(text, records[0], delimiter=rng.choice(",;\t"))
    writer.writeheader()
    writer.writerows(records)
    return text.getvalue()
