"""Queries give the same results on zero-copy views of lines as on copied lines."""

import dataclasses

import numpy as np
import pyarrow as pa
import pytest
from logql.engine import lines, points, run_query

from loki_py.base.encoding.string_views import viewed_in
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet

STREAMS = tuple(LabelSet((("app", f"a{i}"),)) for i in range(2))
ROWS = 5_000


def copied(special):
    """Return a batch of two streams with copied lines.

    `special` maps row numbers to lines that replace the generated lines.
    """
    strings = [
        f"level=info took={i % 97}.5ms status={200 + i % 3}" for i in range(ROWS)
    ]
    strings = [special.get(i, text) for i, text in enumerate(strings)]
    return EntryBatch(
        STREAMS,
        np.repeat(np.arange(2, dtype=np.uint32), ROWS // 2),
        np.tile(np.arange(ROWS // 2, dtype=np.int64) * 20_000_000, 2),
        pa.array(strings, pa.large_string()),
    )


def in_place(batch, *, apart):
    """Return the batch with its lines as views into one buffer.

    The buffer has a gap of unrelated bytes after every `apart` lines.
    """
    raw, start, length = bytearray(b"\x00\xff"), [], []
    for i, text in enumerate(batch.line.to_pylist()):
        if i % apart == 0:
            raw += b"\x00\xff\\"
        start.append(len(raw))
        raw += text.encode()
        length.append(len(raw) - start[-1])
    root = pa.py_buffer(bytes(raw + bytes(16)))
    column = viewed_in(root, np.array(start), np.array(length))
    return dataclasses.replace(batch, line=column)


SPECIAL = {
    1_700: "level=error took=7s status=500 needle",
    1_701: 'level="err\\u006fr" took=1ms status=503',
    4_100: "level=error took=1s status=500",
    4_101: "lev",
    4_102: "el=error tail of a line",
}


@pytest.mark.parametrize("apart", [1, 1_000, ROWS])
@pytest.mark.parametrize("special", [SPECIAL, {}, {1_700: SPECIAL[1_700]}])
@pytest.mark.parametrize(
    "query",
    [
        '{app=~".+"} |= "needle"',
        '{app=~".+"} |= "level=error" != "needle"',
        '{app=~".+"} | logfmt | level="error"',
        '{app=~".+"} |= "took" | logfmt | level="error" | status=~"5.."',
        'sum by (level) (count_over_time({app=~".+"} | logfmt | level="error" [10s]))',
        'sum by (status) (count_over_time({app=~".+"} | logfmt [10s]))',
        'sum by (app) (count_over_time({app=~".+"} |= "error" [10s]))',
        'sum by (app) (bytes_over_time({app=~".+"} |= "error" [10s]))',
        'max(max_over_time({app=~".+"} | logfmt | unwrap duration(took)[9s]))',
    ],
)
def test_results_do_not_depend_on_the_memory_layout_of_lines(query, special, apart):
    """Lines are searched in bulk or one by one; some are short or contain escapes."""
    batch = copied(special)
    readable = lines if query.startswith("{") else points

    expected = readable(run_query(query, batch, end=60, step=10))

    assert (
        readable(run_query(query, in_place(batch, apart=apart), end=60, step=10))
        == expected
    )
