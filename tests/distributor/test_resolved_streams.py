"""What is known of streams is kept while they are pushed, and then forgotten."""

from loki_py.base.runtime.generations import GENERATION_S
from loki_py.config.limits import Limits
from loki_py.distributor.streams import StreamResolver
from loki_py.model.labels import LabelSet


def labels(name):
    return LabelSet.of({"app": name})


class Sleeper:
    """A clock that is put forward."""

    now_s = 0.0

    def __call__(self):
        return self.now_s


def test_streams_that_are_pushed_stay_and_others_go():
    clock = Sleeper()
    resolver, limits = StreamResolver(clock), Limits()
    often, gone = labels("often"), labels("gone")
    first, before = resolver.resolve([often, gone], limits)

    for index in range(3):
        clock.now_s += GENERATION_S + 1
        again, _ = resolver.resolve([often, labels(str(index))], limits)
        assert again is first

    assert resolver.resolve([gone], limits)[0] is not before


def test_equal_label_sets_have_one_result_whenever_they_came():
    clock = Sleeper()
    resolver, limits = StreamResolver(clock), Limits()
    old = labels("web")
    resolver.resolve([old], limits)
    clock.now_s += GENERATION_S + 1

    one, other = resolver.resolve([labels("web"), old], limits)

    assert one.labels is other.labels
