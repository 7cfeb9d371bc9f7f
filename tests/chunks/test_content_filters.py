"""Content filters: whatever text a line holds, its row group is found by it."""

import itertools
import random

import numpy as np
import pytest

from loki_py.chunks.content_filters import (
    GroupFilter,
    Sought,
    keys_of,
    shelves_of,
)

WORDS = ("GET", "status=500", "trace_id=", "ÄÖ", "level=Error", " ", '"', "/api/v1/")


def a_line(random):
    parts = [random.choice(WORDS) for _ in range(random.randrange(6))]
    parts += [f"{random.getrandbits(4 * n):x}" for n in (1, 8, 32)]
    random.shuffle(parts)
    return "".join(parts)


KINDS = pytest.mark.parametrize("in_grid", [False, True])


class Groups:
    """The filters of some row groups."""

    def __init__(self, groups, *, in_grid=False):
        self.in_grid = in_grid
        texts = [np.frombuffer("".join(lines).encode(), np.uint8) for lines in groups]
        keys = [keys_of([text], in_grid=in_grid) for text in texts]
        filters = [GroupFilter.of(each) for each in keys]
        self.sizes = np.array([each.shelves.shape[1] for each in filters])
        self.shelves = [np.frombuffer(s, np.uint8) for s in shelves_of(filters)]

    def holding(self, *clauses):
        """Return which may have the texts; None where nothing can tell."""
        sought = Sought.of(clauses)
        if sought is None:
            return None
        found = sought.groups_in(
            self.sizes, self.shelves.__getitem__, in_grid=self.in_grid
        )
        return found.tolist()


@KINDS
def test_every_part_of_every_line_is_found(in_grid):
    """Upper and lower case are the same, and texts may cross the ends of blocks."""
    source = random.Random(1)
    lines = [a_line(source) for _ in range(2500)]
    groups = Groups([lines[:1], [], lines[1:]], in_grid=in_grid)

    for _ in range(1000):
        number = source.randrange(len(lines))
        start = source.randrange(len(lines[number]))
        text = lines[number][start : start + source.randrange(1, 50)]
        text = source.choice([text, text.upper(), text.lower()])
        found = groups.holding((text,))

        assert found is None or found[2 if number else 0]


@KINDS
def test_ids_that_are_nowhere_are_found_almost_nowhere(in_grid):
    source = random.Random(2)
    lines = [[a_line(source) for _ in range(2000)] for _ in range(10)]
    groups = Groups(lines, in_grid=in_grid)
    ids = [f"{source.getrandbits(128):032x}" for _ in range(50)]

    found = [groups.holding((text,)) for text in ids]

    assert sum(map(sum, found)) <= 25


@KINDS
def test_clauses_hold_together_and_alternatives_each_alone(in_grid):
    first, second = "a5b1c0ffee15900d0001", "7d00e2b94c61f83a5520"
    groups = Groups([[first], [second], [first, second], [""]], in_grid=in_grid)

    assert groups.holding((first,), (second,)) == [False, False, True, False]
    assert groups.holding((first, second)) == [True, True, True, False]


@pytest.mark.parametrize("clauses", [(), (("a",),), (("0123456789abcdef", "a"),)])
def test_too_short_texts_tell_nothing(clauses):
    assert Sought.of(clauses) is None


def keys_by_definition(text):
    """The keys of noted pieces, computed one by one."""
    lower = [byte | 0x20 for byte in text]
    pairs = [a * 0x1F35 ^ b for a, b in itertools.pairwise(lower)]
    ranks = [
        (a * 0x9E37 + b) * 0x6F4D % 2**16
        for a, b in zip(pairs, pairs[2:], strict=False)
    ]
    pieces = range(len(text) - 5)
    noted = {at for at in pieces if ranks[at] < 4096}
    for start in pieces[:-10]:
        lowest = min(ranks[start : start + 11])
        noted |= {at for at in range(start, start + 11) if ranks[at] == lowest}
    return sorted(
        {(ranks[at] | ranks[at + 2] << 16) * 0x9E3779B1 % 2**32 for at in noted}
    )


@pytest.mark.parametrize("size", [0, 5, 6, 15, 16, 70, 2053, 2054, 2062, 2069, 4200])
def test_keys_are_those_of_stored_filters(size):
    """Sizes around those of a piece, a window and a block of the kernel."""
    text = random.Random(size).randbytes(size)

    assert keys_of([np.frombuffer(text, np.uint8)]).tolist() == keys_by_definition(text)
