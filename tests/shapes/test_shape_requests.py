"""Shapes add no requests to the first query of a small pack."""

import random

import pytest
from fakes.rigs.pack_files import opened
from fakes.rigs.shaped_stores import Stores

from loki_py.chunks.pack import writer
from loki_py.storage.ranges import RangeInput

RNG = random.Random(1)
LINES = [
    f"status={RNG.randrange(200, 600)} id={RNG.getrandbits(64):x} {'the same ' * 20}"
    for _ in range(2_000)
]


@pytest.fixture
def stores():
    with Stores() as both:
        yield both


def requests_to(store):
    """Make the store hold only the wanted tail of an object; return its requests."""
    requests = []

    def open_input(key, tail_bytes):
        def fetch(offset, length):
            requests.append((offset, length))
            return store.get(key)[offset : offset + length]

        start = max(store.size(key) - tail_bytes, 0)
        held = start, fetch(start, tail_bytes)
        return RangeInput(fetch, size=store.size(key), held=held)

    store.open_input = open_input
    return requests


@pytest.mark.parametrize(("stage", "count"), [('status="404"', 1), ('id="1"', 2)])
async def test_shapes_come_with_the_footer(stores, monkeypatch, stage, count):
    monkeypatch.setattr("loki_py.storage.packs.TAIL_BYTES", 2_000)
    monkeypatch.setattr(writer, "LATE_FILTERS_BYTES_MAX", 0)
    stores.flush_lines(LINES)
    shaped, plain = map(requests_to, (stores.shaped, stores.plain))

    await stores.compare(f'sum(count_over_time({{app="a"}} | logfmt | {stage} [1m]))')

    assert (len(shaped), len(plain)) == (count, 2)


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
