"""Alertmanager notifications: requests recorded from Loki, and the queue."""

import json
from pathlib import Path

from loki_py.ruler.alerts import Alert
from loki_py.ruler.notifier import (
    BATCH_MAX,
    Notification,
    NotificationQueue,
    encode_notices,
    link_to,
    notification_of,
)

SENT = Path(__file__).parents[1] / "conformance" / "steps" / "sent"
S = 1_000_000_000
QUERY = 'sum by (app) (count_over_time({app="shop"} |= "error" [20s])) > 1'


def recorded():
    lines = (SENT / "alertmanager.jsonl").read_text().splitlines()
    return [json.loads(line)["body"] for line in lines]


def test_requests_match_loki():
    """Compare the requests for a newly firing, a still firing and a resolved alert.

    The group runs every 5 s, and an alert is resent at most every 15 s.
    """
    requests = recorded()
    [first] = requests[0]
    fired_ns = 1_797_558_445_052_000_000
    labels = tuple(sorted(first["labels"].items()))
    link = link_to(
        QUERY, external_url="https://grafana.example/sub", datasource_uid="uid-1"
    )

    def sent(at_s, annotations, resolved_s=None):
        resolved_ns = 0 if resolved_s is None else fired_ns + resolved_s * S
        alert = Alert(
            labels,
            tuple(sorted(annotations.items())),
            12.0,
            fired_ns,
            fired_ns=fired_ns,
            resolved_ns=resolved_ns,
        )
        at_ns = fired_ns + at_s * S
        notice = notification_of(alert, link, at_ns=at_ns, repeated_ns=15 * S)
        return json.loads(encode_notices([notice]))

    assert sent(0, first["annotations"]) == requests[0]
    assert sent(20, requests[3][0]["annotations"]) == requests[3]
    assert sent(40, requests[4][0]["annotations"], 40) == requests[4]
    assert sent(60, requests[5][0]["annotations"], 40) == requests[5]


def test_explore_link_omits_the_data_source_if_none_is_configured():
    link = link_to("vector(1)", external_url="", datasource_uid="")

    assert link.startswith("/explore?left=%7B%22queries%22%3A%5B%7B%22expr%22%3A%22vec")
    assert "datasource" not in link


def notice(number, ends_ns=0):
    return Notification((("n", str(number)),), (), 0, ends_ns, "")


def test_queue_keeps_the_newest_notification_per_alert():
    queue = NotificationQueue(10)
    queue.add([notice(1, 1), notice(2, 1)])
    queue.add([notice(1, 2)])

    assert queue.take() == [notice(2, 1), notice(1, 2)]
    assert queue.take() == []


def test_failed_notification_is_requeued_unless_there_is_a_newer_one():
    queue = NotificationQueue(10)
    queue.add([notice(1, 1), notice(2, 1)])
    failed = queue.take()
    queue.add([notice(2, 2)])

    assert queue.requeue(failed) == 0
    assert queue.take() == [notice(1, 1), notice(2, 2)]


def test_full_queue_drops_the_oldest_notifications():
    queue = NotificationQueue(2)

    assert queue.add(map(notice, range(5))) == 3
    taken = queue.take()
    assert taken == [notice(3), notice(4)]
    queue.add([notice(5)])
    assert queue.requeue(taken) == 1
    assert queue.take() == [notice(4), notice(5)]


def test_batch_size_is_bounded():
    queue = NotificationQueue(1000)
    queue.add(map(notice, range(BATCH_MAX + 1)))

    assert [len(queue.take()), len(queue.take())] == [BATCH_MAX, 1]
