"""Whatever a rule decides from shapes is what the stages make of the lines."""

import random
from collections import Counter
from dataclasses import replace

import pytest
from fakes.entry_batches import batch_of
from fakes.odd_lines import lines_of, stages_of
from fakes.rigs.shape_blocks import decided_share, shapes_of, sifted_share

from loki_py.errors import QueryInvalid
from loki_py.logql.parser import parse
from loki_py.shaping import shaper
from loki_py.shaping.masking import NO_KEYS, variety_of
from loki_py.shaping.outlines import outlined


def any_attempt(rng):
    """Return a writer's choice that masks any text, in the lines or in outlines."""

    def attempts(lines):
        outline, source = rng.choice([(None, lines)] * 9 + [*outlined(lines)])
        keys, share = variety_of(source)[0], rng.choice([0, 0.3, 1])
        yield outline, source, keys[[rng.random() < share for _ in keys]]
        yield None, lines, NO_KEYS

    return attempts


def compared(seeds, monkeypatch):
    """Return the mean share of rows that were decided, by kind of stage."""
    monkeypatch.setattr(shaper, "FEW_SHAPES", 1_000)
    monkeypatch.setattr(shaper, "_compressed_bytes_of", lambda _: 0)
    shares, counts = Counter(), Counter()
    for seed in seeds:
        rng = random.Random(seed)
        monkeypatch.setattr(shaper, "_attempts", any_attempt(rng))
        lines = lines_of(rng, 250)
        streams = [{"app": "a"}, {"app": "b", "level": "own"}]
        batch = batch_of([
            (streams[n % 2], n, line, {} if n % 7 else {"e": "1"})
            for n, line in enumerate(lines)
        ])  # fmt: skip
        rows, shapes = shapes_of(lines, budget_bytes=rng.choice([0, 500, 1 << 20]))
        batch = replace(batch.take(rows), timestamp_ns=shapes.row)
        for _ in range(40):
            stages, names = stages_of(rng, lines)
            names = rng.choice([names] * 5 + [names[:1], [], [names[0], "__error__"]])
            try:
                parse(f'{{a="b"}} {stages}')
            except QueryInvalid:
                continue
            kind = stages.removeprefix("| ").split()[0]
            shares[kind] += decided_share(shapes, batch, stages, names)
            shares["sifted"] += sifted_share(shapes, batch, stages)
            counts.update([kind, "sifted"])
    return {kind: shares[kind] / count for kind, count in counts.items()}


def test_random_stages_give_the_results_of_the_lines(monkeypatch):
    shares = compared(range(15), monkeypatch)

    assert {"json", "logfmt", "pattern", "regexp", "|=", "!~", "|>"} <= shares.keys()
    assert min(shares.values()) > 0.1, shares


@pytest.mark.nightly
@pytest.mark.parametrize("first", [100, 200])
def test_a_million_pairs_of_a_line_and_a_query_give_the_same_results(
    first, monkeypatch
):
    assert min(compared(range(first, first + 100), monkeypatch).values()) > 0.1
