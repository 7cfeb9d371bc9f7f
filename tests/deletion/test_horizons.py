"""Horizons: their format, and which of them stay."""

from pathlib import Path

from fakes.memory_store import MemoryStore

from loki_py.deletion.horizons import HORIZONS_MAX, Horizon, horizons_of, record_horizon
from loki_py.model.tombstones import Retention

NOW_NS = 1_700_049_600 * 10**9
DAY_NS = 86_400 * 10**9


def test_example_of_the_format_page_is_what_is_written():
    store, horizon = MemoryStore(), Horizon(NOW_NS, NOW_NS, Retention(2 * DAY_NS))
    page = (Path(__file__).parents[2] / "docs/formats/compactor.md").read_bytes()

    record_horizon(store, "t", horizon)

    [key] = store.list("@horizons/t/")
    assert b"```json horizon\n%s\n" % store.get(key) in page
    assert horizons_of(store, "t") == {key: horizon}
    store.put(key, store.get(key)[:-1])
    assert horizons_of(store, "t") == {}


def test_only_the_latest_horizon_of_each_recent_retention_stays():
    store, latest = MemoryStore(), []
    for days in range(1, HORIZONS_MAX + 3):
        for later_ns in (0, 2, 1):
            at_ns = NOW_NS + days * DAY_NS + later_ns
            record_horizon(store, "t", Horizon(at_ns, at_ns, Retention(days * DAY_NS)))
        latest.append(NOW_NS + days * DAY_NS + 2)

    assert [each.at_ns for each in horizons_of(store, "t").values()] == latest[2:]
