"""`StreamResolver` caches a stream while it receives pushes, and then expires it."""

import pytest

from loki_py.base.runtime.caches import CACHES
from loki_py.base.runtime.generations import GENERATION_S
from loki_py.config.limits import Limits
from loki_py.distributor.streams import StreamResolver
from loki_py.model.labels import LabelSet


def labels(name):
    return LabelSet.of({"app": name})


class FakeClock:
    """A clock that the test advances."""

    now_s = 0.0

    def __call__(self):
        return self.now_s


def test_pushed_streams_stay_cached_and_idle_ones_expire():
    clock = FakeClock()
    resolver, limits = StreamResolver(clock), Limits()
    often, gone = labels("often"), labels("gone")
    first, before = resolver.resolve([often, gone], limits)

    for index in range(3):
        clock.now_s += GENERATION_S + 1
        again, _ = resolver.resolve([often, labels(str(index))], limits)
        assert again is first

    assert resolver.resolve([gone], limits)[0] is not before


def test_equal_label_sets_share_one_result_across_cache_generations():
    clock = FakeClock()
    resolver, limits = StreamResolver(clock), Limits()
    old = labels("web")
    resolver.resolve([old], limits)
    clock.now_s += GENERATION_S + 1

    one, other = resolver.resolve([labels("web"), old], limits)

    assert one.labels is other.labels


def test_tenants_with_their_own_limits_share_one_bound(monkeypatch):
    monkeypatch.setattr(CACHES, "scale", 0.001)
    resolver, sizes = StreamResolver(), []

    for limits in [Limits() for _ in range(10)]:
        for number in range(100):
            resolver.resolve([labels(f"{number:0500}")], limits)
            sizes.append(resolver.size_bytes)

    assert max(sizes) == pytest.approx(resolver.size_bytes_max, rel=0.02)
