"""Patterns are counted from shapes, or estimated from a sample of the lines."""

import random
from collections import Counter
from dataclasses import replace
from functools import partial
from unittest.mock import AsyncMock

import numpy as np
import pytest
from fakes.mixed_messages import mixed_lines
from fakes.odd_lines import lines_of
from fakes.rigs.shaped_stores import START, S, Stores

from loki_py.analysis import scans
from loki_py.analysis.insights import service
from loki_py.analysis.insights.service import InsightQuerier, SampleRequest
from loki_py.analysis.patterns import counting, counts, querier
from loki_py.analysis.patterns.querier import PatternQuerier
from loki_py.base.runtime.clock import ManualClock
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.errors import DataUnreadable
from loki_py.querier.sources.catalog import Selected

LINES = 6_000
END = START + 600 * S
EXACT = {"order <_> paid": 4_000, "cart <_> is empty": 1_999, "disk <_> is slow": 1}


@pytest.fixture
def stores():
    with Stores() as both:
        yield both


@pytest.fixture
def estimating(monkeypatch):
    """Treat a few thousand lines as too many to mask."""
    for module in (counting, service):
        monkeypatch.setattr(module, "EXACT_LINES_MAX", 1_000)
    monkeypatch.setattr(counting, "LINES_MIN", 100)
    return partial(monkeypatch.setattr, counting, "MASKED_LINES")


def flush(stores, lines):
    step_ns = (END - START) // len(lines)
    rows = [
        ({"service_name": "a"}, START + n * step_ns, line, {"detected_level": "info"})
        for n, line in enumerate(lines)
    ]
    stores.flush(rows, row_group_bytes=1 << 11)


def shop_lines():
    lines = [f"order {n} paid" if n % 3 else f"cart {n} is empty" for n in range(LINES)]
    lines[300] = "disk 1 is slow"
    return lines


async def patterns_of(stores, left_out=lambda _: None):
    """Return the patterns with shapes, and those without."""
    times = {"start_ns": START, "end_ns": END, "step_ns": 60 * S}
    results = [
        await PatternQuerier(each, left_out).select("t", (), **times)
        for each in stores.queriers
    ]
    return [
        [replace(p, samples=[*map(tuple, p.samples.tolist())]) for p in each.patterns]
        for each in results
    ]


def totals_of(patterns):
    return {each.pattern: sum(n for _, n in each.samples) for each in patterns}


@pytest.mark.parametrize("seed", range(6))
async def test_shapes_give_the_same_patterns_as_their_lines(stores, seed):
    rng = random.Random(seed)
    flush(stores, rng.choices(lines_of(rng, 40), k=600))

    shaped, plain = await patterns_of(stores)

    assert shaped == plain != []


@pytest.mark.parametrize("whole_bytes_max", [1 << 30, 0])
async def test_shapes_stay_exact_where_lines_are_sampled(
    stores, monkeypatch, estimating, whole_bytes_max
):
    estimating(500)
    monkeypatch.setattr(scans, "WHOLE_BYTES_MAX", whole_bytes_max)
    monkeypatch.setattr(scans, "SHARE_BYTES", 20_000)
    flush(stores, shop_lines())

    shaped, plain = await patterns_of(stores)

    assert totals_of(shaped) == EXACT != totals_of(plain)
    assert shaped[0].samples == [(START + n * 60 * S, 400) for n in range(10)]
    assert dict(plain[0].samples) == pytest.approx(dict(shaped[0].samples), rel=0.35)
    assert sum(totals_of(plain).values()) == pytest.approx(LINES, rel=0.03)


@pytest.mark.parametrize("masked_lines", [4_300, 3_500])
async def test_estimates_of_rare_patterns_add_up_in_each_step(
    stores, estimating, masked_lines
):
    """A sampled line stands for 1.4 or 1.7 lines, which no single count can show."""
    estimating(masked_lines)
    rng = random.Random(0)
    names = ["".join(rng.choices("uvwxyz", k=9)) for _ in range(2_000)]
    flush(stores, rng.choices(names, k=LINES))

    _, found = await patterns_of(stores)

    by_step = Counter()
    for each in found:
        by_step.update(dict(each.samples))
    assert [*by_step.values()] == [LINES // 10] * 10


def test_no_pattern_is_always_rounded_down():
    weights = np.tile([1.4, 1.6], 100)

    found = counts.whole_counts(weights, np.arange(100).repeat(2)).reshape(100, 2)

    assert {*found.sum(axis=1)} == {3}
    assert found.sum(axis=0) == pytest.approx([140, 160], abs=2)


@pytest.mark.usefixtures("estimating")
async def test_rare_messages_are_sampled_and_what_has_no_room_is_counted(
    stores, monkeypatch
):
    monkeypatch.setattr(counts, "MESSAGES_MAX", 300)
    monkeypatch.setattr(counts, "ADDED_ROWS_MAX", 100)
    monkeypatch.setattr(querier, "PATTERNS_MAX", 1)
    rng = random.Random(0)
    flush(
        stores, ["".join(rng.choices("uvwxyz", k=9)) for _ in range(2_000)] + ["a"] * 99
    )
    left_out = []

    _, found = await patterns_of(stores, left_out.append)

    assert totals_of(found) == {"a": 99}
    assert left_out[-1] == 2_000


@pytest.mark.usefixtures("estimating")
async def test_too_many_messages_change_no_step_and_hide_no_other_kind(
    stores, monkeypatch
):
    rng = random.Random(0)
    names = ("".join(rng.choices("uvwxyz", k=9)) for _ in range(2_000))
    flush(stores, ["disk on fire", *(f"user {name} logged in" for name in names)])
    _, exact = await patterns_of(stores)
    monkeypatch.setattr(counts, "MESSAGES_MAX", 300)

    _, found = await patterns_of(stores)

    assert totals_of(found) == {"user <_> logged in": 2_000, "disk on fire": 1}
    assert found == exact


async def test_what_only_the_first_selection_misses_is_reported(stores, monkeypatch):
    flush(stores, shop_lines())
    queries = stores.queriers[0]
    times = {"start_ns": START, "end_ns": END, "step_ns": S}
    select = partial(PatternQuerier(queries, lambda _: None).select, "t", (), **times)
    first = [
        Selected((), 0, 0, 0, **{how: ("a disk",)}) for how in ("warnings", "missing")
    ]
    monkeypatch.setattr(queries, "select", AsyncMock(side_effect=first))

    assert (await select()).missing == ("a disk",)
    with pytest.raises(DataUnreadable, match="a disk"):
        await select()


async def insight_of(stores, stages="", querier=0):
    queries = stores.queriers[querier]
    limits = StaticOverrides(Limits())
    insights = InsightQuerier(queries, queries.executor, limits, ManualClock(END))
    request = SampleRequest('{service_name="a"}' + stages, START, END, 100)
    found, _ = await insights.patterns("t", request, patterns_max=1_000)
    assert all(sum(each["counts"]) == each["lines"] for each in found["patterns"])
    return found


async def top_of(stores, stages="", querier=0):
    found = await insight_of(stores, stages, querier)
    return {each["pattern"]: each["lines"] for each in found["patterns"]}


@pytest.mark.usefixtures("estimating")
async def test_insights_count_many_lines_by_their_shapes(stores):
    flush(stores, shop_lines())

    found = await insight_of(stores)

    assert not found["sampled"]
    assert found["patterns"][0]["example"].split()[1].isdigit()
    assert await top_of(stores) == EXACT
    assert await top_of(stores, '!= "paid"') == dict([*EXACT.items()][1:])
    assert await top_of(stores, '|= "absent"') == {}
    assert await top_of(stores, '| line_format "x"') == {"x": LINES}


@pytest.mark.usefixtures("estimating")
async def test_insights_only_sample_very_many_lines(stores, monkeypatch):
    flush(stores, shop_lines())
    monkeypatch.setattr(service, "SHAPED_ROWS_MAX", LINES - 1)

    found = await insight_of(stores)

    assert found["sampled"]
    assert found["sampleLines"] < LINES == found["lines"]


@pytest.mark.usefixtures("estimating")
async def test_few_matching_lines_are_exact_in_a_range_of_any_size(stores, monkeypatch):
    monkeypatch.setattr(scans, "WHOLE_BYTES_MAX", 0)
    monkeypatch.setattr(scans, "SHARE_BYTES", 20_000)
    monkeypatch.setattr(counts, "MESSAGES_MAX", 2)
    flush(stores, shop_lines())
    stages = '|~ "[05] (paid|is)|disk"'
    expected = {"order <_> paid": 800, "cart <_> is empty": 399, "disk <_> is slow": 1}

    assert await top_of(stores, stages, querier=1) == expected


async def test_each_pattern_says_when_it_was_first_and_last_seen(stores):
    flush(stores, shop_lines())
    step_ns = (END - START) // LINES

    found = (await insight_of(stores))["patterns"]

    assert [
        [(int(each[key]) - START) // step_ns for key in ("firstSeen", "lastSeen")]
        for each in found
    ] == [[1, LINES - 1], [0, LINES - 3], [300, 300]]


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.usefixtures("estimating")
async def test_shapes_give_the_same_keys_as_their_lines(stores, monkeypatch, seed):
    monkeypatch.setattr(service, "MASKED_FACTOR", LINES)
    rng = random.Random(seed)
    flush(stores, rng.choices(mixed_lines(rng, 60), k=1_500))

    assert await top_of(stores) == await top_of(stores, querier=1) != {}
