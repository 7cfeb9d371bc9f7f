"""Wrong clocks are found by heartbeats, and a late heartbeat is not taken for one."""

from loki_py.ring.clocks import ClockOffsets

S = 10**9


def after(*rounds):
    """Note rounds of (our time, heartbeats), in seconds; return the skews."""
    clocks = ClockOffsets()
    for now_s, heartbeats in rounds:
        clocks.note({n: s * S for n, s in heartbeats.items()}, now_ns=now_s * S)
    return {name: skew_ns / S for name, skew_ns in clocks.skews_ns().items()}


def test_clock_that_differs_from_the_median_is_named_also_if_it_is_ours():
    rounds = [(t + 300, {"a": t + 300, "b": t, "c": t + 30}) for t in (0, 5, 10)]

    assert after(*rounds) == {"a": 270}


def test_old_heartbeat_of_a_dead_process_is_no_skew():
    assert after(*((t, {"a": t, "b": t, "dead": 1}) for t in (100, 105, 110))) == {}


def test_one_heartbeat_that_arrives_late_is_no_skew():
    timely = [(t, {"a": t, "b": t, "c": t}) for t in (0, 5, 10)]

    assert after(*timely, (200, {"a": 200, "b": 200, "c": 15})) == {}
