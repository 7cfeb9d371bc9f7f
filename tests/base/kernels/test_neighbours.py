"""A kernel reads a column as one buffer, but a line's result is that of the line alone.

Lines are made of the pieces that kernels look for, cut anywhere. So one line often ends
where the next one would complete a token.
"""

import random

import numpy as np
import polars as pl
import pyarrow as pa
import pytest

from loki_py.api.query.encode import _printed
from loki_py.chunks.pack import bloom_filters
from loki_py.distributor.enrich.levels import LevelDetector
from loki_py.logql.exec.label_keys import LabelPart, hashes_of, row_hashes, row_keys
from loki_py.logql.messages import masking as messages
from loki_py.logql.patterns import parse_line_pattern
from loki_py.logql.stages import conversions, fields
from loki_py.logql.stages.search import _KernelNeedle
from loki_py.model.batch import bytes_of, offsets_of
from loki_py.model.results import Streams
from loki_py.wire.syslog.frames import Frames
from loki_py.wire.syslog.messages import messages_of

SEEDS, SEEDS_NIGHTLY, LINES = 3, 300, 200
WHOLE = (
    *('{"level":"error","msg":"a \\"b\\" 12"}', '{"a":{"b":[1,"}"]},"_entry":"e"}'),
    *('{"level":50,"pid":1}', '12:00 {"level":"warn"}', '{\\"}', '{"a":"\\u00e9\\\\"}'),
    *(
        'level=warn msg="x y" a=1',
        'a="\\" b= c',
        "<134>Jan  5 10:00:00 h p[1]: error x",
    ),
    *("E0105 10:00:00.1 a", "01-05 10:00:00.123  12  34 W tag", "[W] \x1b[31mERROR: x"),
    '<13>1 2027-01-05T10:00:00Z h a 1 m [x k="v\\"]"] text',
    *("1h30m", "12.5 kB", "1e3", "0123456789abcdef0123456789abcdef", "    ", "é☃"),
)


def lines_of(seed):
    rng = random.Random(seed)
    lines = []
    while len(lines) < LINES:
        text = "".join(rng.choices(WHOLE, k=rng.choice([1, 1, 2])))
        cuts = sorted(rng.choices(range(len(text) + 1), k=rng.randrange(3)))
        ends = zip([0, *cuts], [*cuts, None], strict=True)
        lines += (
            text[start:end] + rng.choice(["", "", "", "}"]) for start, end in ends
        )
    return lines


def column(lines):
    return pa.array(lines, pa.large_string())


def levels(*, is_extended, stated=None):
    detector = LevelDetector(["level"], json_depth_max=2, is_extended=is_extended)

    def run(lines):
        given = stated and column([stated] * len(lines))
        return detector.levels_of(column(lines), given, is_default=True).to_pylist()

    return run


def extracted(extract, *arguments, **options):
    def run(lines):
        found = extract(pl.Series(lines, dtype=pl.String), *arguments, **options)
        rows = [[error] for error in found.error_details().to_list()]
        cells = found.cells
        for row, name, value in zip(cells.row, cells.name, cells.values, strict=True):
            rows[row].append((cells.names[name], value))
        return list(zip(rows, found.error.tolist(), strict=True))

    return run


def converted(convert):
    def run(lines):
        found = convert(pl.Series(lines, dtype=pl.String))
        return [*map(str, np.where(found.bad, np.nan, found.values))]

    return run


def label_part(lines):
    return [LabelPart.of_columns(["a"], pl.Series(lines, dtype=pl.String))]


def printed(lines):
    times = np.zeros(len(lines), np.int64)
    text, at = _printed(Streams([], times, times, column(lines)), slice(None))
    return [bytes(text[at[row] : at[row + 1]]) for row in range(len(lines))]


def searched(lines):
    strings = column([*lines, "", ""])  # a needle in most lines is not searched for
    needle = _KernelNeedle.of("", 'msg":"a')
    hits = needle.hits_in(strings.buffers()[2], [(0, offsets_of(strings))])
    return [row in hits.rows for row in range(len(lines))]


def syslog(lines):
    strings = column([line or " " for line in lines])
    start, end = offsets_of(strings)[:-1], offsets_of(strings)[1:]
    spans = np.stack([start, end, end, start, end], axis=1).astype(np.uint32)
    found = messages_of(
        Frames(bytes_of(strings).tobytes(), spans, 0, 0), 10**18, ["UTC"]
    )
    texts = (each.to_pylist() for each in found[4:])
    return list(zip(*(each.tolist() for each in found[:3]), *texts, strict=True))


KERNELS = {
    "levels": levels(is_extended=False),
    "extended levels": levels(is_extended=True),
    "default levels": levels(is_extended=True, stated="info"),
    "json": extracted(fields.json_fields),
    "json names": extracted(fields.json_fields, ["msg", "a_b"], stops_early=True),
    "json paths": extracted(fields.json_paths, {"x": ("a", "b", 1), "y": ("msg",)}),
    "json outlines": extracted(fields.outlines_of, "json", ["level"]),
    "unpack": extracted(fields.packed_fields),
    "logfmt": extracted(fields.logfmt_fields, keep_empty=True),
    "strict logfmt": extracted(fields.logfmt_fields, strict=True),
    "logfmt keys": extracted(fields.logfmt_keys, ["a", "msg"], strict=False),
    "logfmt outlines": extracted(fields.outlines_of, "logfmt", ["level"]),
    "pattern": extracted(fields.pattern_fields, parse_line_pattern("<_>=w<_> "), ()),
    "durations": converted(conversions.durations_ns_of),
    "sizes": converted(conversions.sizes_of),
    "messages": lambda lines: messages.messages_of(pl.Series(lines)).to_list(),
    "masked words": lambda lines: messages.masked(pl.Series(lines)).to_list(),
    "frames": lambda lines: messages.framed_messages_of(pl.Series(lines)).to_list(),
    "hashes": lambda lines: hashes_of([*map(str.encode, lines)]).tolist(),
    "label hashes": lambda lines: row_hashes(len(lines), label_part(lines)).tolist(),
    "label keys": lambda lines: row_keys(len(lines), label_part(lines)),
    "printing": printed,
    "search": searched,
    "syslog": syslog,
}


@pytest.mark.parametrize("kernel", KERNELS)
def test_result_of_a_line_does_not_depend_on_its_neighbours(kernel, nightly):
    run = KERNELS[kernel]
    for seed in range(SEEDS_NIGHTLY if nightly else SEEDS):
        lines = lines_of(seed)

        together = zip(lines, run(lines), strict=True)

        assert [*together] == [(line, *run([line])) for line in lines], seed


@pytest.mark.parametrize("keys_of", [bloom_filters.ngram_keys, bloom_filters._id_keys])
def test_filter_has_the_keys_of_a_line_whatever_its_neighbours(keys_of, nightly):
    for seed in range(SEEDS_NIGHTLY if nightly else SEEDS):
        lines = lines_of(seed)

        together = {*keys_of(bytes_of(column(lines))).tolist()}

        for line in lines:
            assert {*keys_of(bytes_of(column([line]))).tolist()} <= together, line
