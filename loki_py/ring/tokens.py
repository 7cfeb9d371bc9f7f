"""Choose an instance's tokens so that load is spread evenly.

With 128 random tokens each, an instance's load can be up to 30 % off the mean. Instead,
a new instance takes token ranges of equal size, each from the peer that currently owns
the most, until the new instance owns an even share. A hash decides which interval of
that peer is split. A regular pattern would give an instance the same neighbours again
and again, and replicas are placed on neighbours.

Pure and deterministic: equal arguments, equal tokens.
"""

from collections.abc import Iterable, Mapping, Sequence

import mmh3

from loki_py.ring.desc import TOKEN_END, InstanceDesc

TOKENS_PER_INSTANCE = 128


def choose_tokens(
    instance_id: str,
    *,
    count: int,
    peers: Mapping[str, Sequence[int]],
    taken: frozenset[int] = frozenset(),
) -> tuple[int, ...]:
    """Return `count` new tokens for an instance, ascending.

    Args:
        peers: the tokens of the other instances that share the load; in a zone-aware
            ring, only the instances in the same zone.
        taken: further tokens that must not be chosen.
    """
    owners = {name: sorted(tokens) for name, tokens in peers.items() if tokens}
    used = set(taken).union(*owners.values())
    if not owners:
        for number in range(count):
            used.add(_free_token(instance_id, number, used))
        return tuple(sorted(used - taken))
    widths_of = _intervals_of(owners)
    owned = {name: sum(intervals.values()) for name, intervals in widths_of.items()}
    missing = TOKEN_END // (len(owners) + 1)
    chosen: list[int] = []
    for left in range(count, 0, -1):
        richest = max(owned, key=lambda name: (owned[name], name))
        intervals = widths_of[richest]
        share = max(missing // left, 1)
        end = _interval_to_cut(instance_id, intervals, share)
        share = min(share, intervals[end] - 1)
        token = (end - intervals[end] + share) % TOKEN_END
        if share < 1 or token in used:
            token, share = _free_token(instance_id, left, used), 0
        used.add(token)
        chosen.append(token)
        intervals[end] -= share
        owned[richest] -= share
        missing -= share
    return tuple(sorted(chosen))


def peers_of(
    instance: InstanceDesc, others: Iterable[InstanceDesc], *, zone_aware: bool
) -> dict[str, tuple[int, ...]]:
    """Return the tokens of the peers that share an instance's load.

    With zones each zone holds one replica of everything, so load is shared
    inside a zone.
    """
    return {
        other.instance_id: other.tokens
        for other in others
        if other.instance_id != instance.instance_id
        and (not zone_aware or other.zone == instance.zone)
    }


def take_tokens(
    instance_id: str,
    *,
    count: int,
    previous: Iterable[int],
    peers: Mapping[str, Sequence[int]],
    taken: frozenset[int],
) -> tuple[int, ...]:
    """Return `count` tokens: previous tokens that are still free, plus new tokens.

    Args:
        previous: the tokens that the instance had before, if any.
        taken: every token of any other instance.
    """
    old = sorted(set(previous) - taken)[:count]
    if len(old) == count:
        return tuple(old)
    shared = {**peers, instance_id: old}
    new = choose_tokens(
        instance_id, count=count - len(old), peers=shared, taken=taken | set(old)
    )
    return tuple(sorted((*old, *new)))


def shares_of(tokens: Mapping[str, Sequence[int]]) -> dict[str, float]:
    """Return for each instance the fraction of streams that it is first owner of."""
    intervals = _intervals_of(tokens)
    return {name: sum(own.values()) / TOKEN_END for name, own in intervals.items()}


def _free_token(instance_id: str, number: int, used: set[int]) -> int:
    token = mmh3.hash(f"{instance_id}/{number}".encode(), signed=False)
    while token in used:
        token = (token + 1) % TOKEN_END
    return token


def _intervals_of(owners: Mapping[str, Sequence[int]]) -> dict[str, dict[int, int]]:
    """Map each owner's tokens to the widths of the intervals that end at them."""
    pairs = sorted((token, name) for name, own in owners.items() for token in own)
    intervals: dict[str, dict[int, int]] = {name: {} for name in owners}
    previous = pairs[-1][0] - TOKEN_END if pairs else 0
    for token, name in pairs:
        intervals[name][token] = token - previous
        previous = token
    return intervals


def _interval_to_cut(instance_id: str, intervals: Mapping[int, int], share: int) -> int:
    """Return the end token of an interval wider than `share`, or else of the widest."""
    wide = [end for end, width in intervals.items() if width > share]
    if not wide:
        return max(intervals, key=lambda end: (intervals[end], end))
    return min(wide, key=lambda end: (mmh3.hash(f"{instance_id}/{end}".encode()), end))
