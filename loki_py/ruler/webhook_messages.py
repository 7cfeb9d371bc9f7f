"""The bodies of webhook requests, in Alertmanager's format and in Slack's. Pure."""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from hashlib import sha256
from html import escape
from itertools import zip_longest
from typing import Any, NamedTuple

import msgspec

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.logql import ast
from loki_py.logql.exec.range_plan import all_ranges_of
from loki_py.logql.lexer import SYMBOLS
from loki_py.logql.parser import parse
from loki_py.logql.printer import print_expr
from loki_py.model.labels import quote
from loki_py.model.matchers import Matcher, MatchType
from loki_py.model.ui_links import ui_link
from loki_py.ruler.alerts import ALERT_NAME
from loki_py.ruler.deliveries import WEBHOOK_LABEL, Delivery

DETAILED_MAX = 5
"""The alerts of a message that get sample lines; Slack's only counts the others."""

LINE_CHARS_MAX = 500

SLACK_CHARS_MAX = 3_900
"""Slack splits a message above 4,000 characters, which would break its code blocks."""

SLACK_HALVINGS_MAX = 4
"""How often that size is halved for a receiver that takes less."""

_NEVER = "0001-01-01T00:00:00Z"
_COLOURS = re.compile(r"\x1b\[[0-9;]*m")
_CONTROLS = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]+")


class Search(NamedTuple):
    """A log query over [start_ns, end_ns)."""

    query: str
    start_ns: int
    end_ns: int


def search_of(delivery: Delivery) -> Search | None:
    """Return the lines behind an alert: its series in the rule's first range."""
    expr = parse(delivery.expr)
    first = next(all_ranges_of(expr), None)
    if first is None:
        return None
    query, end_ns = first.range.query, delivery.query_ns - first.range.offset_ns + 1
    absent = sorted(_grouped_by(expr) - dict(delivery.alert.labels).keys())
    made_up = set(_replaced_labels(expr))
    filters = [*first.range.unwrap.filters] if first.range.unwrap else []
    filters += [
        ast.StringFilter(Matcher(name, MatchType.EQUAL, value))
        for name, value in (*delivery.series, *((name, "") for name in absent))
        if name not in made_up
        if name.lower() not in SYMBOLS  # no query can filter by a reserved word
    ]
    own = map(ast.LabelFilterStage, filters)
    text = print_expr(replace(query, stages=(*query.stages, *own)))
    return Search(text, end_ns - first.range.range_ns, end_ns)


def _replaced_labels(expr: ast.Expr) -> Iterator[str]:
    if isinstance(expr, ast.LabelReplace):
        yield expr.target
    if isinstance(expr, ast.LabelReplace | ast.VectorAggregation):
        yield from _replaced_labels(expr.operand)
    if isinstance(expr, ast.BinaryOperation):
        yield from _replaced_labels(expr.left)
        yield from _replaced_labels(expr.right)


def _grouped_by(expr: ast.Expr) -> set[str]:
    """Return the labels of the outermost `by`; a series may lack some of them."""
    while isinstance(expr, ast.BinaryOperation):
        expr = expr.left
    if not isinstance(expr, ast.VectorAggregation | ast.RangeAggregation):
        return set()
    grouping = expr.grouping
    return set(grouping.labels if grouping and not grouping.without else ())


@dataclass(frozen=True, slots=True)
class Message:
    """Alerts of one subject; `samples` has the lines of the first ones.

    Attributes:
        name_fires: whether any alert of this name fires, in the message or not.
    """

    tenant: str
    alerts: Sequence[Delivery]
    samples: Sequence[Sequence[str]]
    ui_url: str
    external_labels: Mapping[str, str]
    name_fires: bool

    def with_lines(self) -> Iterator[tuple[Delivery, list[str]]]:
        for each, lines in zip_longest(self.alerts, self.samples):
            yield each, [_one_line(line) for line in lines or ()]

    def labels_of(self, delivery: Delivery) -> dict[str, str]:
        return {**self.external_labels, **dict(delivery.alert.labels)}

    def link_to(self, delivery: Delivery) -> str:
        """Return the URL of an alert's lines; once resolved, of its whole time."""
        alert, search = delivery.alert, search_of(delivery)
        if search is None:
            return self.ui_url
        query, start_ns, end_ns = search
        if alert.resolved_ns:
            start_ns -= alert.resolved_ns - alert.active_ns
        return ui_link(self.ui_url, start_ns, end_ns, tenant=self.tenant, query=query)


class Body(NamedTuple):
    """The body of a request about the first `alerts_count` alerts of a message."""

    data: bytes
    alerts_count: int


def _alertmanager_bodies(message: Message) -> Iterator[Body]:
    count = len(message.alerts)
    while count:
        part = replace(
            message, alerts=message.alerts[:count], samples=message.samples[:count]
        )
        yield Body(_encode_alertmanager(part), count)
        count //= 2
    [first] = part.alerts
    short = tuple((name, _one_line(text)) for name, text in first.alert.annotations)
    first = replace(first, alert=replace(first.alert, annotations=short))
    yield Body(_encode_alertmanager(replace(part, alerts=[first], samples=[])), 1)


def _slack_bodies(message: Message) -> Iterator[Body]:
    for halvings in range(SLACK_HALVINGS_MAX + 1):
        data = _encode_slack(message, SLACK_CHARS_MAX >> halvings)
        yield Body(data, len(message.alerts))


BODIES: Mapping[str, Callable[[Message], Iterator[Body]]] = {
    "alertmanager": _alertmanager_bodies,
    "slack": _slack_bodies,
}
"""For each format: the body of a message, and then ever shorter ones."""


def _encode_alertmanager(message: Message) -> bytes:
    """Return version 4 of the body that Alertmanager posts to its webhooks."""
    name, is_firing = message.alerts[0].subject
    status = "firing" if is_firing else "resolved"
    alerts: list[dict[str, Any]] = []
    for each, lines in message.with_lines():
        alert, samples = each.alert, {"sample_lines": "\n".join(lines)} if lines else {}
        identity = msgspec.json.encode([message.tenant, alert.labels])
        alerts.append(
            {
                "status": status,
                "labels": message.labels_of(each),
                "annotations": samples | dict(alert.annotations),
                "startsAt": print_time(alert.fired_ns),
                "endsAt": _NEVER if is_firing else print_time(alert.resolved_ns),
                "generatorURL": message.link_to(each),
                "fingerprint": sha256(identity).hexdigest()[:16],
            }
        )
    body = {
        "version": "4",
        "groupKey": f"{{tenant={quote(message.tenant)}}}:{{alertname={quote(name)}}}",
        "truncatedAlerts": 0,
        # Pagers close the incident of a `groupKey` when this is `resolved`.
        "status": "firing" if message.name_fires else status,
        "receiver": message.alerts[0].webhook,
        "tenant": message.tenant,
        "groupLabels": {ALERT_NAME: name},
        "commonLabels": _common(each["labels"] for each in alerts),
        "commonAnnotations": _common(each["annotations"] for each in alerts),
        "externalURL": message.ui_url,
        "alerts": alerts,
    }
    return msgspec.json.encode(body)


def _encode_slack(message: Message, chars_max: int) -> bytes:
    """Return a body for an incoming webhook of Slack.

    Labels and annotations can come from logs too. So they are in a code block with the
    lines, where nothing is a mention, a named link or formatting.
    """
    name, is_firing = message.alerts[0].subject
    title = _escaped(_one_line(name), min(LINE_CHARS_MAX, chars_max // 4))
    text, shown = f"*{'Firing' if is_firing else 'Resolved'}:* `{title}`", 0
    for each, lines in message.with_lines():
        alert, labels = each.alert, message.labels_of(each)
        facts = [f"{name}: {value}" for name, value in alert.annotations]
        hidden = {ALERT_NAME, WEBHOOK_LABEL}
        pairs = (f"{n}={v}" for n, v in labels.items() if n not in hidden)
        facts.append(" ".join([f"tenant={message.tenant}", *pairs]))
        until = "" if is_firing else f" until {print_time(alert.resolved_ns)}"
        facts.append(f"from {print_time(alert.fired_ns)}{until}")
        block = "\n".join([*map(_one_line, facts), "", *lines]).rstrip()
        part = f"\n```\n{_escaped(block, chars_max // 2)}\n```"
        link = f"\n<{escape(message.link_to(each))}|Show the lines>"
        if (
            shown
            or len(text + part + link) <= chars_max
            or chars_max == SLACK_CHARS_MAX
        ):
            part += link
        if shown == DETAILED_MAX or (shown and len(text + part) > chars_max):
            text += f"\nand {len(message.alerts) - shown} more"
            break
        text, shown = text + part, shown + 1
    options = {"parse": "none", "unfurl_links": False, "unfurl_media": False}
    return msgspec.json.encode({"text": text, **options})


def _common(mappings: Iterable[Mapping[str, str]]) -> dict[str, str]:
    return dict(sorted(set.intersection(*(set(each.items()) for each in mappings))))


def _one_line(text: str) -> str:
    cut = text[:LINE_CHARS_MAX] + "…" * (len(text) > LINE_CHARS_MAX)
    return _CONTROLS.sub(" ", _COLOURS.sub("", cut))


def _escaped(text: str, chars_max: int) -> str:
    """Escape text for code in Slack, which has no escape for a backtick."""
    escaped = escape(text, quote=False).replace("`", "'")
    if len(escaped) <= chars_max:
        return escaped
    return re.sub(r"&\w*$", "", escaped[:chars_max]) + "…"
