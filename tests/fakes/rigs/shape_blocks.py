"""Make a block of shapes from some lines, and compare stages on both."""

from dataclasses import replace

import numpy as np
import pyarrow as pa

from loki_py.logql.exec.log_leaf import compiled_log
from loki_py.logql.exec.range_plan import compiled_range, with_pushed_groupings
from loki_py.logql.exec.stream_table import StreamTable
from loki_py.logql.parser import parse
from loki_py.logql.shapes.query import LeafShapes
from loki_py.shapes.block import ShapeBlock
from loki_py.shapes.dictionary import Dictionary
from loki_py.shapes.encoding import decode_block, encode_block
from loki_py.shapes.masked import NO_SHAPE
from loki_py.shapes.texts import Shapes
from loki_py.shaping.shaper import masked_lines_of


def masked(lines, budget_bytes=1 << 20):
    return masked_lines_of(pa.array(lines, pa.large_string()), budget_bytes)


def block_bytes_of(lines, **budget):
    return encode_block([masked(lines, **budget)], np.arange(len(lines)))


def shapes_in(data, rows_count):
    """Return the rows of a block that have a shape, and their shapes."""
    block = ShapeBlock(decode_block(data), rows_count=rows_count)
    rows = np.flatnonzero(block.code != NO_SHAPE)
    # In two parts, as if they were of two packs.
    parts = [(block, some) for some in np.array_split(rows, 2) if len(some)]
    return rows, Shapes.of(Dictionary(parts))


def shapes_of(lines, **budget):
    return shapes_in(block_bytes_of(lines, **budget), len(lines))


def outcomes_of(pipeline, batch, names):
    """Return the labels and the error of each row that passes, by its timestamp."""
    frame = pipeline.run(batch, StreamTable(batch.streams))
    columns = [*map(frame.value, names), frame.error, frame.error_details]
    lists = [[None] * len(frame) if c is None else c.to_list() for c in columns]
    preserved = [False] * len(frame) if frame.preserved is None else frame.preserved
    rows = zip(*lists, preserved, strict=True)
    return dict(zip(frame.timestamp_ns.tolist(), rows, strict=True))


def decided_share(shapes, batch, stages, names=()):
    """Compare a metric query's rows with those from the lines; return their share."""
    query = f'sum by ({", ".join(names)}) (rate({{a="b"}} {stages} [1m]))'
    compiled = compiled_range(with_pushed_groupings(parse(query)).operand)
    leaf = LeafShapes(compiled.shapes)
    if not leaf.replaces_lines:
        return 0
    rows, fields, unknown = leaf.decided(shapes, batch.streams, batch.stream)
    known = np.setdiff1d(shapes.row, unknown)
    without_lines = replace(batch.take(rows), line=None, fields=fields)
    found = outcomes_of(compiled.pipeline, without_lines, names)
    expected = outcomes_of(compiled.pipeline, batch, names)
    for row in known.tolist():
        assert found.get(row) == expected.get(row), (query, batch.line[row].as_py())
    return len(known) / len(batch)


def sifted_share(shapes, batch, stages):
    """Check that a log query loses no row; return the share that is ruled out."""
    compiled = compiled_log(parse(f'{{a="b"}} {stages}'))
    rows = LeafShapes(compiled.shapes).candidates(
        shapes, batch.streams, batch.stream, batch.metadata
    )
    dropped = batch.take(np.setdiff1d(shapes.row, rows))
    assert not outcomes_of(compiled.filtering, dropped, ()), stages
    return len(dropped) / len(batch)
