"""Thresholds differ between replicas, generations and tenants, and never grow."""

from loki_py.ingester.stagger import staggered


def test_tenants_fall_due_evenly_over_the_last_fifth():
    minutes = [staggered(120, "ingester-0", f"tenant-{n}") for n in range(2_400)]

    assert set(minutes) == set(range(97, 121))
    assert max(map(minutes.count, set(minutes))) < 150


def test_replicas_rarely_cut_within_a_hundredth_of_each_other():
    def is_close(generation):
        one, other = (staggered(1_000, f"ingester-{n}", generation) for n in (0, 1))
        return abs(one - other) < 10

    assert sum(map(is_close, range(1_000))) < 130
