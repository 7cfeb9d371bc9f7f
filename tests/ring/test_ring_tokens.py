"""Token choice is deterministic, balances load, and moves few streams on a change."""

from functools import cache

import mmh3
import numpy as np
import pytest
from fakes.rings import joined
from hypothesis import given
from hypothesis import strategies as st

from loki_py.ring.lookup import build_table
from loki_py.ring.tokens import choose_tokens, shares_of, take_tokens

STREAMS_COUNT = 100_000
EVEN_RATIO_MAX = 0.20


@cache
def stream_tokens():
    return np.array(
        [
            mmh3.hash(f"t/{{n={n}}}".encode(), signed=False)
            for n in range(STREAMS_COUNT)
        ],
        np.uint32,
    )


@cache
def ten():
    return tuple(joined(10))


def table(instances, replication_factor=1, *, zone_aware=False):
    return build_table(
        instances, replication_factor=replication_factor, zone_aware=zone_aware
    )


def loads_of(instances, replication_factor, *, zone_aware=False):
    """Return each instance's stream count, divided by the mean of all instances."""
    found = table(instances, replication_factor, zone_aware=zone_aware)
    replicas = found.replicas_of(stream_tokens())
    counts = np.bincount(replicas.ravel(), minlength=len(instances))
    return counts / counts.mean()


def owner_names(instances):
    found = table(instances)
    names = np.array([i.instance_id for i in found.instances])
    return names[found.replicas_of(stream_tokens())[:, 0]]


@pytest.mark.parametrize("replication_factor", [1, 2, 3])
def test_ten_instances_share_streams_evenly(replication_factor):
    loads = loads_of(ten(), replication_factor)

    assert np.abs(loads - 1).max() <= EVEN_RATIO_MAX


@pytest.mark.parametrize("count", range(2, 16))
def test_any_number_of_instances_shares_streams_evenly(count):
    """Load stays even as instances join one by one, with one replica or three."""
    instances = joined(count)

    assert np.abs(loads_of(instances, 1) - 1).max() <= 0.05
    if count >= 3:
        assert np.abs(loads_of(instances, 3) - 1).max() <= EVEN_RATIO_MAX


def test_nine_instances_in_three_zones_share_streams_evenly():
    instances = joined(9, zones=3)

    loads = loads_of(instances, 3, zone_aware=True)
    assert np.abs(loads - 1).max() <= 0.05


def test_joining_instance_takes_over_only_its_share_of_the_streams():
    """The new instance takes 1/n of the streams, and none move between the others."""
    before = owner_names(ten())
    after = owner_names(joined(11, first=ten()))

    moved = before != after
    assert moved.mean() <= 1 / 11 + 0.05
    assert set(after[moved]) == {"ingester-10"}


@pytest.mark.parametrize("leaver", range(10))
def test_leaving_moves_only_the_streams_of_the_leaver(leaver):
    left = [i for n, i in enumerate(ten()) if n != leaver]
    before, after = owner_names(ten()), owner_names(left)

    moved = before != after
    assert moved.mean() <= 1 / 10 + 0.05
    assert set(before[moved]) == {f"ingester-{leaver}"}


@pytest.mark.parametrize("leaver", range(10))
def test_load_of_a_leaver_is_spread_over_all_others(leaver):
    left = [i for n, i in enumerate(ten()) if n != leaver]

    assert np.abs(loads_of(left, 3) - 1).max() <= EVEN_RATIO_MAX + 0.05


def test_joining_moves_few_replicas():
    """At replication factor 3, an 11th instance takes about 1/11 of all replicas."""
    before, after = table(ten(), 3), table(joined(11, first=ten()), 3)
    old_names = np.array([i.instance_id for i in before.instances])
    new_names = np.array([i.instance_id for i in after.instances])
    olds = old_names[before.replicas_of(stream_tokens())]
    news = new_names[after.replicas_of(stream_tokens())]

    unmoved = (news[:, :, None] == olds[:, None, :]).any(axis=2)
    assert (~unmoved).mean() <= 1 / 11 + 0.05


def test_token_choice_does_not_depend_on_the_order_of_the_peers():
    peers = {i.instance_id: i.tokens for i in ten()}
    reordered = dict(reversed(peers.items()))

    assert choose_tokens("new", count=128, peers=peers) == choose_tokens(
        "new", count=128, peers=reordered
    )


@given(
    st.dictionaries(
        st.sampled_from("abcde"),
        st.lists(st.integers(0, 2**32 - 1), max_size=6, unique=True),
    ),
    st.integers(0, 12),
)
def test_chosen_tokens_are_unused_sorted_and_of_the_requested_count(peers, count):
    used = {t for tokens in peers.values() for t in tokens}

    chosen = choose_tokens("new", count=count, peers=peers)

    assert len(set(chosen)) == count
    assert list(chosen) == sorted(chosen)
    assert not used & set(chosen)
    assert all(0 <= token < 2**32 for token in chosen)


def test_crowded_ring_still_has_tokens_for_a_new_instance():
    """A token range of width 1 cannot be split, so wider ranges are split instead."""
    peers = {"a": range(300), "b": range(2**32 - 300, 2**32)}

    assert len(choose_tokens("new", count=128, peers=peers)) == 128


def test_previous_tokens_are_reclaimed():
    old = ten()[3].tokens

    assert take_tokens(
        "ingester-3", count=128, previous=old, peers={}, taken=frozenset()
    ) == tuple(old)


def test_old_tokens_that_others_took_are_replaced():
    old = ten()[3].tokens
    taken = frozenset(old[:10])

    claimed = take_tokens(
        "x", count=128, previous=old, peers={"y": old[:10]}, taken=taken
    )

    assert len(claimed) == 128
    assert set(old[10:]) <= set(claimed)
    assert not taken & set(claimed)


def test_shares_of_the_ring_add_up_to_one():
    shares = shares_of({i.instance_id: i.tokens for i in ten()})

    assert sum(shares.values()) == pytest.approx(1)
    assert max(shares.values()) <= 0.1 * (1 + EVEN_RATIO_MAX)
