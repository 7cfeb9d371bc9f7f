"""Streams that come and go leave nothing behind."""

from loki_py.ingester.stream_table import TenantStreams
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType

MINUTES, NEW_EACH, IDLE_MINUTES = 40, 100, 5
ONE_POD = (Matcher("pod", MatchType.EQUAL, "pod-7"),)


def labels_of(minute):
    """Return the streams that are new in a minute."""
    first = minute * NEW_EACH
    return [
        LabelSet.of({"app": "a", "pod": f"pod-{first + n}"}) for n in range(NEW_EACH)
    ]


def test_tables_do_not_grow_with_streams_that_are_gone():
    """Refs and the places of label values are used again."""
    table = TenantStreams()
    for minute in range(MINUTES):
        table.add_all(labels_of(minute), now_ns=minute)
        table.remove_unused(appended_before_ns=minute - IDLE_MINUTES)
        table.select(ONE_POD, start_ns=0, end_ns=1)

    held_max = (IDLE_MINUTES + 2) * NEW_EACH
    assert len(table) == (IDLE_MINUTES + 1) * NEW_EACH
    assert table.capacity <= held_max
    assert len(table.index._columns["pod"]._values) <= held_max
