"""A block of shapes gives back its lines, or is refused, whatever its bytes are."""

import json
import random
from collections import Counter

import msgspec
import numpy as np
import pyarrow as pa
import pytest
from fakes.format_pages import json_example
from fakes.odd_lines import MARKS, NUMBERS, SYMBOLS, WORDS, lines_of
from fakes.rigs.shape_blocks import block_bytes_of, shapes_in, shapes_of

from loki_py.errors import Undecodable
from loki_py.logql.parser import parse
from loki_py.logql.shapes.rule import outcome_of
from loki_py.logql.stages.registry import rule_of
from loki_py.logql.stages.stage import Wants
from loki_py.shapes.block import ShapeBlock
from loki_py.shapes.encoding import Numbers, Strings, decode_block
from loki_py.shapes.texts import EVERY_CLASS
from loki_py.shaping import columns, shaper
from loki_py.shaping.masking import variety_of

STAGES = r"|~ `r.1` | json | logfmt | pattern `<a> <_>` | regexp `(?P<a>\d+)\w`"
LINES = lines_of(random.Random(1), 40)


def plain(column):
    if isinstance(column, Numbers):
        return column.decode(np.uint64).tolist()
    text, offsets = column.decode()
    return [each.tobytes() for each in np.split(text, offsets[1:-1])]


def test_example_of_the_format_page_is_what_the_writer_stores():
    lines = ["GET status=200", "started", "GET status=404", "GET status=200"]
    example = json.loads(json_example("shapes.md", "shapes-block"))

    block = decode_block(block_bytes_of(lines))

    def shown(value):
        return (
            value if isinstance(value, int) else value.replace(b"\xf4", b"#").decode()
        )

    assert {n: [*map(shown, plain(getattr(block, n)))] for n in example} == example


def test_shapes_with_all_values_filled_in_are_the_lines(nightly, monkeypatch):
    """The lines are random pieces, some of them repeated beyond every limit."""
    monkeypatch.setattr(columns, "RARE_SHARE", 1e9)
    monkeypatch.setattr(shaper, "FEW_SHAPE_BYTES", 1 << 20)
    pieces = [*SYMBOLS * 3, *NUMBERS * 3, *WORDS, "\0", MARKS[0]]
    for seed in range(10_000 if nightly else 100):
        rng = random.Random(seed)
        lines = ["".join(rng.choices(pieces, k=rng.randrange(30))) for _ in range(99)]
        lines += ["1", "".join(rng.choices(pieces, k=3)) * rng.choice([1, 5_000])]
        keys = variety_of(pa.array(lines, pa.large_string()))[0][: seed % 3 * 40]
        monkeypatch.setattr(shaper, "_attempts", lambda a, keys=keys: [(None, a, keys)])

        rows, shapes = shapes_of(lines)
        whole, _ = shapes.filled(
            shapes.doubts_with(EVERY_CLASS).matters, bytes_max=1 << 20
        )

        assert whole.texts.take(whole.code).to_pylist() == [lines[n] for n in rows]
        assert [*rows] == [n for n, line in enumerate(lines) if MARKS[0] not in line]


def outcome_with(data):
    """Run every kind of rule on a block that has passed its checksum by mistake."""
    try:
        _, shapes = shapes_in(data, len(LINES))
        for stage in parse(f'{{a="b"}} {STAGES}').stages:
            rule = rule_of(stage, Wants(frozenset("a"), line=False))
            assert len(outcome_of(rule.read, shapes, rule.names).error) == len(
                shapes.row
            )
    except Undecodable:
        return "refused"
    return "read"


def test_block_that_is_cut_anywhere_is_refused():
    data = block_bytes_of(LINES)

    for size in range(len(data)):
        with pytest.raises(Undecodable):
            ShapeBlock(decode_block(data[:size]), rows_count=len(LINES))


def with_changed_byte(rng, data):
    at = rng.randrange(len(data) + 1)
    return data[:at] + bytes([rng.choice([0xF4, rng.randrange(256)])]) + data[at + 1 :]


def with_changed_column(rng, data):
    block = decode_block(data)
    name = rng.choice(sorted({*block.__struct_fields__} - {"second_min", "outlines"}))
    values = plain(getattr(block, name))
    at = rng.randrange(len(values))
    if isinstance(values[at], bytes):
        values[at] = rng.choice([b"", with_changed_byte(rng, values[at])])
        column = Strings.of([pa.array(values, pa.large_binary())])
    else:
        count = rng.choice([0, 1, 1, 1, 2])
        values[at : at + 1] = [rng.getrandbits(rng.choice([1, 4, 16, 32, 64]))] * count
        column = Numbers.of([np.array(values, np.uint64)])
    return msgspec.msgpack.encode(msgspec.structs.replace(block, **{name: column}))


@pytest.mark.parametrize("changed", [with_changed_byte, with_changed_column])
def test_changed_block_is_read_or_refused_without_another_error(changed, nightly):
    rng, data = random.Random(1), block_bytes_of(LINES)

    count = 10_000 if nightly else 200
    outcomes = Counter(outcome_with(changed(rng, data)) for _ in range(count))

    assert outcomes.keys() == {"read", "refused"}
