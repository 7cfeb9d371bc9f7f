"""The tools. An assistant reads their docstrings and keyword arguments."""

import re
from collections import Counter
from collections.abc import Mapping
from typing import Annotated, Any

from pydantic import Field

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.time_units import NS_PER_MS
from loki_py.cli.mcp.results import TEXT_BYTES_MAX, Result, shortened
from loki_py.cli.mcp.selection import ONLY_ERRORS, Selection
from loki_py.client import Client, Entry
from loki_py.logql.printer import writable_label
from loki_py.model.levels import DETECTED_LEVEL, ERROR_LEVELS

SERVICE = "service_name"
VALUES_MAX = 100
STEPS = 20
NAME_BYTES_MAX = 100
LINES_BYTES = 3_000
"""Divided among the lines of a search, so that a single line can show a stack trace."""

QUERY_CHARS_MAX = 1_500
METADATA_MAX = 4
RELATED_MAX = 2

_PARSERS = "| json | logfmt"
_DROP_ERRORS = "| drop __error__, __error_details__"
_IS_TRACE = re.compile(r"(?i)(^trace|traceparent|(trace|req|request|correlation)_?id)$")
_TRACE_IN_LINE = re.compile(r"(?i)(?:trace|req|request)[_.-]?id\W{1,5}([\w-]{6,64})")

Limit = Annotated[int, Field(ge=1, le=50, description="The most items to return.")]


def services(client: Client, chosen: Selection) -> Result:
    """List the services with their lines and errors, those with most errors first."""
    warnings: list[str] = []
    lines = _totals(client, chosen, "", SERVICE, warnings)
    errors = _totals(client, chosen, ONLY_ERRORS, SERVICE, warnings)
    items = [
        {"service": _name(name), "lines": lines.get(name), "errors": errors[name]}
        for name in sorted(lines | errors, key=lambda n: (-errors[n], -lines[n], n))
    ]
    return Result("services", items, {"view": "services"}, warnings)


def search(client: Client, chosen: Selection, *, limit: Limit = 10) -> Result:
    """Return the newest matching lines. With a small limit, each may be longer."""
    found = client.query(
        chosen.query, start=chosen.start_ns, end=chosen.end_ns, limit=limit
    )
    line_bytes = max(TEXT_BYTES_MAX, LINES_BYTES // max(len(found), 1))
    items = [_line(each, line_bytes) | _context(each) for each in found]
    return Result("lines", items, {}, found.warnings)


def count(
    client: Client,
    chosen: Selection,
    *,
    by: Annotated[
        str,
        Field(
            pattern=r"^([A-Za-z_][A-Za-z0-9_.]{0,200})?$",
            description="A label, or a field of JSON or logfmt lines: pod, status.",
        ),
    ] = "",
) -> Result:
    """Count matching lines exactly: over time, or `by` the values of a field."""
    warnings: list[str] = []
    if by := by.replace(".", "_"):
        is_label = by in client.labels(start=chosen.start_ns, end=chosen.end_ns)
        totals = _totals(client, chosen, "" if is_label else _PARSERS, by, warnings)
        lines = _totals(client, chosen, "", "", warnings).total()
        facts = {"lines": lines, "lines_of_rarer_values": lines - totals.total()}
        items = [
            {"value": shortened(value) or None, "lines": own}
            for value, own in totals.most_common()
        ]
        view = {"view": "graph", "by": f"{by}|{'label' if is_label else 'parsed'}"}
        return Result("values", items, view, warnings, facts)
    # A range query would align its steps, and so count lines outside the selection.
    counts = {
        step.start_ns: _totals(client, step, "", "", warnings).total()
        for step in chosen.steps(STEPS)
    }
    items = [{"start": print_time(ns), "lines": own} for ns, own in counts.items()]
    facts = {"lines": sum(counts.values())}
    return Result("steps", items, {"view": "graph"}, warnings, facts)


def patterns(client: Client, chosen: Selection, *, limit: Limit = 15) -> Result:
    """List the most frequent messages, with <_> for their variable words."""
    found = client.patterns(
        chosen.query, start=chosen.start_ns, end=chosen.end_ns, limit=limit
    )
    items = [
        {
            "pattern": shortened(each["pattern"]),
            "lines": each["lines"],
            "level": _name(each["level"]),
            "services": [*map(_name, each["services"])],
        }
        for each in found["patterns"]
    ]
    facts = {"lines": found["lines"], "estimated": found["sampled"]}
    return Result("patterns", items, {"view": "patterns"}, found["warnings"], facts)


def changes(client: Client, chosen: Selection, *, limit: Limit = 5) -> Result:
    """Rank what changed: new errors, things that stopped, numbers that jumped.

    The range is compared with four times its length before it, so choose the time of
    the incident only. Pass a finding's `query` to `search` for its lines; those of
    something that stopped end near `last_seen`. Findings that are not `significant`
    may be chance.
    """
    found = client.changes(
        chosen.query, start=chosen.start_ns, end=chosen.end_ns, limit=limit
    )
    listed = [*found["changes"], *found["weaker"]][:limit]
    items = [_finding(chosen.query, each) for each in listed]
    facts = {
        "lines": found["selection"]["lines"],
        "baseline_lines": found["baseline"]["lines"],
    }
    return Result("findings", items, {"view": "changes"}, found["warnings"], facts)


def trace(
    client: Client,
    chosen: Selection,
    *,
    id: Annotated[str, Field(description="A trace id or request id.")],  # noqa: A002
) -> Result:
    """Return the lines of one request in all services, the oldest first.

    If not all fit, errors and the first line of each service are preferred.
    """
    found = client.trace(
        id, query=chosen.query, start=chosen.start_ns, end=chosen.end_ns
    )
    seen, ranked = Counter[str](), []
    for number, entry in enumerate(found, 1):
        item = {"n": number, **_line(entry, TEXT_BYTES_MAX)}
        seen[item["service"]] += 1
        is_error = re.match(ERROR_LEVELS, item["level"])
        ranked.append((not is_error, seen[item["service"]], number, item))
    items, view = [each[-1] for each in sorted(ranked)], {"view": "trace", "trace": id}
    return Result("lines", items, view, found.warnings, sort_key="n")


TOOLS = (services, search, count, patterns, changes, trace)


def _totals(
    client: Client, chosen: Selection, stages: str, by: str, warnings: list[str]
) -> Counter[str]:
    """Count the lines of the most frequent values of a label."""
    length_ms = (chosen.end_ns - chosen.start_ns) // NS_PER_MS
    by, copy = writable_label(by)
    pipeline = f"{chosen.query} {stages} {copy} {_DROP_ERRORS}"
    lines = f"count_over_time({pipeline} [{length_ms}ms])"
    query = f"topk({VALUES_MAX}, sum by ({by}) ({lines}))"
    found = client.query_instant(query, at=chosen.end_ns - 1)
    warnings += found.warnings
    if len(found) == VALUES_MAX:
        warnings.append(f"only the {VALUES_MAX} most frequent values are counted")
    return Counter({labels.get(by, ""): round(n) for labels, [(_, n)] in found})


def _name(text: str) -> str:
    return shortened(text, NAME_BYTES_MAX)


def _line(entry: Entry, line_bytes: int) -> dict[str, Any]:
    return {
        "time": print_time(entry.timestamp_ns, fraction=True),
        "service": _name(entry.labels.get(SERVICE, "")),
        "level": _name(entry.metadata.get(DETECTED_LEVEL, "")),
        "line": shortened(entry.line, line_bytes),
    }


def _context(entry: Entry) -> dict[str, Any]:
    """Return an entry's trace id, and the first labels that its line does not show."""
    known = {**entry.labels, **entry.metadata}
    fields = filter(_IS_TRACE.search, known)
    ids = [known[n] for n in sorted(fields, key=lambda n: "trace" not in n.lower())]
    ids += _TRACE_IN_LINE.findall(entry.line)
    names = [n for n, v in known.items() if v not in entry.line and v not in ids]
    names = [name for name in names if name not in {SERVICE, DETECTED_LEVEL}]
    names.sort(key=lambda name: not re.search("(?i)err|exception|pod|host", name))
    labels = {_name(name): _name(known[name]) for name in names[:METADATA_MAX]}
    return {"labels": labels} | ({"trace": _name(ids[0])} if ids else {})


def _condition(item: Mapping[str, Any]) -> str:
    field = f"{_name(item['name'])} {item['operator']} " if item["name"] else ""
    return field + shortened(item["value"])


def _finding(query: str, change: Mapping[str, Any]) -> dict[str, Any]:
    query = f"{query} {change['filter']}"
    return {
        "category": change["category"],
        "significant": change["significant"],
        "what": _condition(change),
        "related": [*map(_condition, change["related"][:RELATED_MAX])],
        "services": [*map(_name, change["services"])],
        "lines": change["lines"],
        "expected_lines": change["expectedLines"],
        "last_seen": print_time(int(change["lastSeen"])),
        "example": shortened(change["example"]),
        "query": query if len(query) <= QUERY_CHARS_MAX else None,
    }
