"""The sections that most queries need are next to the footer."""

import random

import pytest
from fakes.rigs.pack_files import opened
from fakes.rigs.shaped_stores import Stores

from loki_py.chunks.pack import writer

RNG = random.Random(1)
LINES = [
    f"status={RNG.randrange(200, 600)} id={RNG.getrandbits(64):x} {'the same ' * 20}"
    for _ in range(2_000)
]


@pytest.fixture
def stores():
    with Stores() as both:
        yield both


@pytest.mark.parametrize("are_filters_small", [True, False])
def test_rollups_and_small_filters_stay_next_to_the_footer(
    stores, monkeypatch, are_filters_small
):
    if not are_filters_small:
        monkeypatch.setattr(writer, "LATE_FILTERS_BYTES_MAX", 100)
    stores.flush_lines(LINES)

    [key] = stores.shaped.list("t/packs/")
    footer = opened(stores.shaped.get(key)).footer

    assert footer.shapes[-1].offset < footer.rollups[0].offset
    assert (footer.shapes[-1].offset < footer.filters.start) == are_filters_small
