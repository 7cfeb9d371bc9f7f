"""Stream churn does not leak memory."""

from loki_py.ingester.head.stream_slots import StreamSlots
from loki_py.ingester.head.stream_table import TenantStreams
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType

MINUTES, NEW_EACH, IDLE_MINUTES = 40, 100, 5
ONE_POD = (Matcher("pod", MatchType.EQUAL, "pod-7"),)


def labels_of(minute):
    """Return the label sets of the streams that first appear in the given minute."""
    first = minute * NEW_EACH
    return [
        LabelSet.of({"app": "a", "pod": f"pod-{first + n}"}) for n in range(NEW_EACH)
    ]


def test_tables_do_not_grow_with_removed_streams():
    """Refs and the slots of label values are reused."""
    table = TenantStreams(StreamSlots())
    for minute in range(MINUTES):
        table.add_all(labels_of(minute), now_ns=minute)
        table.remove(table.unused(appended_before_ns=minute - IDLE_MINUTES))
        table.select(ONE_POD, start_ns=0, end_ns=1)

    size_max = (IDLE_MINUTES + 2) * NEW_EACH
    assert len(table) == (IDLE_MINUTES + 1) * NEW_EACH
    assert max(table.capacity, table.slot.max()) <= size_max
    assert len(table.index._columns["pod"]._values) <= size_max
