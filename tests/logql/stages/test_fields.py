"""The parser kernels agree with the reference parsers on every line."""

import json
import random
import time

import polars as pl
import pyarrow as pa
import pytest
from fakes.parser_lines import lines_of
from naive.json_lines import ParseStopped, json_extracted, json_labels, packed_labels
from naive.logfmt_lines import logfmt_extracted, logfmt_labels

from loki_py.logql.stages import fields as module
from loki_py.logql.stages.fields import (
    ENTRY,
    json_fields,
    json_paths,
    logfmt_fields,
    logfmt_keys,
    packed_fields,
)
from loki_py.logql.template import bounds

NAMES = ["a", "b", "level", "a_b", "a_b_c", "b_a", "_1a", "_", "k_" * 33, "_entry"]
STEPS = ["a", "a", "b", "c", "level", "a.b", "", " a", "é", "a\n", 0, 0, 1, 2, 2**40]
NO_ERROR = "no error"


def rows_of(fields):
    """Return the labels and the error of each line."""
    details = fields.error_details().to_list()
    rows = [
        ({}, d if f else NO_ERROR) for d, f in zip(details, fields.failed, strict=True)
    ]
    cells = fields.cells
    for row, name, value in zip(cells.row, cells.name, cells.values, strict=True):
        assert cells.names[name] not in rows[row][0]
        rows[row][0][cells.names[name]] = value
    return rows


def row_of(pairs, names=None, *, stops_early=False):
    """Return one line's labels and error, given a reference parser's pairs."""
    labels = {}
    try:
        for name, value in pairs:
            if value is not None and (names is None or name in names):
                labels.setdefault(name, value)
            if stops_early and len(labels) == len(names):
                break
    except ParseStopped as error:
        return labels, error.details
    return labels, NO_ERROR


def some_names(rng):
    return rng.sample(NAMES[: rng.choice([4, len(NAMES)])], rng.randrange(1, 4))


def all_json(_, column):
    return json_fields(column), lambda line: row_of(json_labels(line))


def some_json(rng, column):
    names, stops_early = some_names(rng), rng.random() < 0.5
    objects_of = rng.choice([(), names])
    fields = json_fields(column, names, stops_early=stops_early, objects_of=objects_of)
    return fields, lambda line: row_of(
        json_labels(line, objects_of), names, stops_early=stops_early
    )


def paths(rng, column):
    wanted = {f"p{i}": tuple(rng.choices(STEPS, k=i % 3 + 1)) for i in range(12)}
    return json_paths(column, wanted), lambda line: row_of(json_extracted(line, wanted))


def packed(rng, column):
    names = rng.choice([None, some_names(rng)])

    def pairs(line):
        entry, labels = packed_labels(line)
        yield from {ENTRY: entry, **labels}.items()

    wanted = names and [ENTRY, *names]
    return packed_fields(column, names), lambda line: row_of(pairs(line), wanted)


def logfmt(rng, column):
    names = rng.choice([None, some_names(rng)])
    flags = {"strict": rng.random() < 0.5, "keep_empty": rng.random() < 0.5}
    fields = logfmt_fields(column, names, **flags)
    return fields, lambda line: row_of(logfmt_labels(line, **flags), names)


def named_keys(rng, column):
    keys, strict = {name: name for name in some_names(rng)}, rng.random() < 0.5
    fields = logfmt_keys(column, [*keys], strict=strict)
    return fields, lambda line: row_of(logfmt_extracted(line, keys, strict=strict))


PARSERS = [all_json, some_json, paths, packed, logfmt, named_keys]


def columns_of(lines):
    """Return the lines in each memory layout that a stage may receive."""
    arrow = pa.array(['"a":1} a=1', *lines, '"} b'], pa.large_string())[1:-1]
    halves = [pl.Series(half, dtype=pl.String) for half in (lines[:9], lines[9:])]
    spread = pl.Series(pa.array([x for line in lines for x in (line, "{" * 999)]))
    swapped = pl.Series(pa.array([*lines[70:], "{" * 999, *lines[:70]]))
    ranges = swapped.gather(
        [*range(len(lines) - 69, len(swapped)), *range(len(lines) - 70)]
    )
    return [arrow, pl.Series(arrow), pl.concat(halves), spread.gather_every(2), ranges]


def check_seed(seed):
    rng = random.Random(seed)
    lines = lines_of(rng, 150)
    for parser in PARSERS:
        fields, reference = parser(rng, rng.choice(columns_of(lines)))
        rows = rows_of(fields)
        for line, row in zip(lines, rows, strict=True):
            assert row == reference(line), (seed, parser.__name__, line)
        for name in fields.names[:4]:
            assert fields.column(name).to_list() == [row.get(name) for row, _ in rows]


@pytest.mark.parametrize("slice_bytes", [module.SLICE_BYTES, 1 << 11])
def test_kernels_agree_with_the_reference(slice_bytes, monkeypatch):
    """One case parses the lines in many slices and makes the field name table grow."""
    if slice_bytes != module.SLICE_BYTES:
        monkeypatch.setattr(module, "SLICE_BYTES", slice_bytes)
        monkeypatch.setattr(module, "_NAMES_FIRST", 1)

    for seed in range(slice_bytes, slice_bytes + 20):
        check_seed(seed)


@pytest.mark.nightly
def test_kernels_agree_with_the_reference_on_random_lines_for_a_minute():
    """The failure message includes the random seed."""
    end = time.monotonic() + 60
    while time.monotonic() < end:
        check_seed(random.getrandbits(48))


@pytest.mark.parametrize("parser", PARSERS)
def test_line_truncated_at_any_position_agrees_with_the_reference(parser):
    """A kernel never reads bytes of the next line."""
    whole = [
        r'{"a":{"b":"x\"\u00e9\ud83d\ude00","c":[1,"]"]},"level":true,"_entry":"e","b":-1}',
        r'a=1 level="x\"\u00e9 y" b a.b=é',
    ]
    lines = [part for w in whole for at in range(len(w)) for part in (w[:at], w[at:])]

    for seed in range(4):
        fields, reference = parser(random.Random(seed), pl.Series(lines))
        assert rows_of(fields) == list(map(reference, lines))


@pytest.mark.parametrize("parser", PARSERS)
@pytest.mark.parametrize("lines", [[], [""], ["a b c d e f g"] * 3, ['{"a":1}']])
def test_empty_and_tiny_inputs_agree_with_the_reference(parser, lines):
    fields, reference = parser(random.Random(1), pl.Series(lines, dtype=pl.String))

    assert rows_of(fields) == list(map(reference, lines))


def test_the_reference_reads_valid_json_as_the_standard_library_does():
    document = {"a": {"b c": 'é"\\\n😀', "d": [1], "e": None}, "1": 2.5, "f": False}

    labels = dict(json_labels(json.dumps(document, indent=1)))

    assert labels == {"a_b_c": 'é"\\\n😀', "_1": "2.5", "f": "false"}


def test_objects_beyond_the_depth_limit_are_skipped():
    """Their sibling fields are still found, and the stack does not overflow."""
    deep = '{"a":' * 20_000 + "1" + "}" * 20_000
    lines = [f'{{"a":{deep},"b":2}}', '{"a":' + "[" * 50_000 + "]" * 50_000 + ',"b":2}']

    assert rows_of(json_fields(pl.Series(lines))) == [({"b": "2"}, NO_ERROR)] * 2


def test_json_lines_with_20000_distinct_keys_are_parsed():
    lines = [f'{{"key{i}":{i},"same":"x"}}' for i in range(20_000)]

    fields = json_fields(pl.Series(lines))

    assert len(fields.names) == 20_001
    assert len(fields.cells) == 40_000
    assert fields.column("key19999").drop_nulls().to_list() == ["19999"]


def test_long_key_with_many_nested_fields_is_rejected(monkeypatch):
    """Each nested field's name repeats the long key, so the labels get too large."""
    monkeypatch.setattr(bounds, "LABELS_BYTES_MAX", 8 << 20)
    line = json.dumps({"k" * 50_000: dict.fromkeys(range(5_000), 1)})

    with pytest.raises(bounds.TemplatesTooLarge, match="bytes of labels from"):
        json_fields(pl.Series([line]))


def test_line_larger_than_the_parser_slice_size_is_parsed():
    lines = ["a=1", '{"long":"' + "x" * (24 << 20) + '","last":1}', "b=2"]

    assert json_fields(pl.Series(lines)).column("last").to_list() == [None, "1", None]


@pytest.mark.parametrize("seed", range(20))
def test_json_paths_with_a_common_prefix_give_the_same_values_as_separately(seed):
    rng = random.Random(seed)

    def nested(depth):
        if not depth or rng.random() < 0.05:
            return str(rng.randrange(1_000))
        return f'{{"b":{rng.randrange(1_000)},"a":[{nested(depth - 1)},7]}}'

    lines = [nested(6)[: rng.choice([None, None, 40, 90])] for _ in range(30)]
    ends = [(), ("b",), ("a",), ("a", 1), ("c", "b")]
    wanted = {
        f"p{i}": ("a", 0) * rng.choice([1, 2, 4, 5, 5]) + rng.choice(ends)
        for i in range(12)
    }

    found = json_paths(pl.Series(lines), wanted)

    for name, path in wanted.items():
        alone = json_paths(pl.Series(lines), {name: path}).column(name)
        assert found.column(name).to_list() == alone.to_list()
    assert any(found.column(name).is_not_null().any() for name in wanted)
