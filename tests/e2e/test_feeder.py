"""A real server ingests objects from MinIO's bucket events, and is killed midway."""

from bench.features.feeder import run


def test_feeder_stores_each_entry_once_despite_kills_and_repeated_events(
    tmp_path, nightly
):
    objects, kills = (1_000, 5) if nightly else (30, 1)

    first, second = run(tmp_path, objects=objects, lines=50, kills=kills, seed=1)

    exact = {"entries": objects * 50, "lost": 0, "twice": 0}
    assert exact.items() <= first.items()
    assert exact.items() <= second.items()
    assert second["repeated_events"] >= objects
