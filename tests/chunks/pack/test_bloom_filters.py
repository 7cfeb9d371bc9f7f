"""Bloom filters never skip a row group that contains what a query searches for."""

import itertools
import random
import string
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pytest
from fakes.entry_batches import batch_of
from fakes.packs import released_packs, selection_of, stored_packs
from fakes.rigs.pack_files import opened, written
from fakes.searches import prefilter_with

from loki_py.chunks.pack.bloom_filters import (
    ESCAPED,
    BloomQuery,
    _value_keys,
    bloom_read,
    ngram_keys,
)
from loki_py.chunks.pack.footer import UNNAMED_WINDOW
from loki_py.chunks.pack.reader import row_read
from loki_py.model.batch import with_names_in_rest
from loki_py.scan.prefilter import LabelNeedle, Prefilter
from loki_py.scan.spec import Columns

WORDS = ("GET", "status=500", "trace_id=", "ÄÖ", "level=Error", " ", '"', "/api/v1/")


def a_line(random):
    parts = [random.choice(WORDS) for _ in range(random.randrange(6))]
    parts += [f"{random.getrandbits(4 * n):x}" for n in (1, 8, 32)]
    random.shuffle(parts)
    return "".join(parts)


class Groups:
    """A pack with one row group per list; an item is a line or (line, metadata)."""

    def __init__(self, groups, *, columns=("trace",)):
        rows = [
            ({"service_name": str(number)}, 1, *entry)
            for number, entries in enumerate(groups)
            for entry in [*((e,) if isinstance(e, str) else e for e in entries)]
        ]
        # One long line makes each service large enough for its own row group.
        rows += [
            ({"service_name": str(n)}, 2, " " * 40_000) for n in range(len(groups))
        ]
        batch = batch_of(sorted(rows, key=lambda row: int(row[0]["service_name"])))
        batch = with_names_in_rest(batch, keep=columns)
        self.pack = opened(written(batch, is_merged=True, row_group_bytes=300_000)[0])
        self.selection = selection_of(self.pack)
        assert len(self.selection.row_groups) == len(groups)

    def holding(self, *lines, labels=()):
        """Return, per row group, whether it may match; None if filters don't apply."""
        query = BloomQuery.of(
            replace(prefilter_with(*lines), labels=labels), self.selection.streams
        )
        if query is None:
            return None
        found = self.pack.run(bloom_read(self.selection, query))
        return np.isin(self.selection.row_groups, found.row_groups).tolist()


def test_every_substring_of_every_line_is_found():
    """Matching ignores case, and substrings may cross kernel block boundaries."""
    source = random.Random(1)
    lines = [a_line(source) for _ in range(2500)]
    groups = Groups([lines[:1], [], lines[1:]])

    for _ in range(500):
        number = source.randrange(len(lines))
        start = source.randrange(len(lines[number]))
        text = lines[number][start : start + source.randrange(1, 50)]
        text = source.choice([text, text.upper(), text.lower()])
        found = groups.holding((text,))

        assert found is None or found[2 if number else 0]


def test_absent_ids_give_few_false_positives():
    source = random.Random(2)
    lines = [[a_line(source) for _ in range(2000)] for _ in range(10)]
    groups = Groups(lines)
    ids = [f"{source.getrandbits(128):032x}" for _ in range(50)]

    found = [groups.holding((text,)) for text in ids]

    assert sum(map(sum, found)) <= 25


def test_search_for_any_absent_12_character_id_skips_some_row_groups():
    source = random.Random(4)
    groups = Groups([[a_line(source) for _ in range(2000)] for _ in range(10)])

    found = [groups.holding((f"{source.getrandbits(48):012x}",)) for _ in range(100)]

    assert max(map(sum, found)) < 10
    assert sum(map(sum, found)) <= 1000 / 5


def test_clauses_are_anded_and_alternatives_are_ored():
    first, second = "a5b1c0ffee15900d0001", "7d00e2b94c61f83a5520"
    groups = Groups([[first], [second], [first, second], [""]])

    assert groups.holding((first,), (second,)) == [False, False, True, False]
    assert groups.holding((first, second)) == [True, True, True, False]


@pytest.mark.parametrize("clauses", [(), (("a",),), (("0123456789abcdef", "a"),)])
def test_too_short_search_strings_give_no_bloom_query(clauses):
    assert BloomQuery.of(prefilter_with(*clauses), []) is None


TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"


@pytest.mark.parametrize("columns", [("trace", "span"), ()])
@pytest.mark.parametrize("parsed", [False, True])
def test_label_is_found_in_metadata_lines_or_stream_labels(parsed, columns):
    groups = Groups(
        [
            [("x", {"trace": TRACE})],
            [("x", {"span": TRACE}), ("x", {"trace": TRACE[:-1]})],
            [f'{{"trace":"{TRACE}"}}'],
            [f'{{"trace":"\\u0034{TRACE[1:]}"}}'],
            [r'{"text":"a \u003c b"}'],
        ],
        columns=columns,
    )

    def holding(*pairs):
        return groups.holding(labels=[[LabelNeedle(*p, parsed) for p in pairs]])

    assert holding(("trace", TRACE)) == [True, False, parsed, parsed, False]
    assert holding(("trace", "spelled \\ in two ways")) == [parsed] * 5
    assert holding(("trace", TRACE), ("service_name", "4"))[::4] == [True, True]


def test_metadata_value_is_found_in_its_row_group_and_few_others():
    source = random.Random(3)
    ids = [[f"{source.getrandbits(64):x}" for _ in range(1000)] for _ in range(10)]
    groups = Groups([[("x", {"trace": each}) for each in some] for some in ids])

    found = np.array(
        [
            [groups.holding(labels=[[LabelNeedle("trace", v)]]) for v in some[:30]]
            for some in ids
        ]
    )

    assert all(found[number, :, number].all() for number in range(10))
    assert found.sum() - 300 < 0.01 * found.size


def test_filters_of_released_packs_have_no_false_negatives():
    """Bloom filters that earlier releases wrote differ from the current ones.

    They do not cover metadata values, and flushed version 2 packs chose their n-grams
    by position (`in_grid`).
    """
    source, skipping = random.Random(4), set()
    for pack in released_packs():
        whole = selection_of(pack)

        def rows_with(needles, pack=pack, whole=whole):
            query = BloomQuery.of(needles, whole.streams)
            return (pack.run(bloom_read(whole, query)) if query else whole).rows_max

        batch = pack.run(row_read(whole, Columns()))
        for line in source.choices(batch.line.to_pylist(), k=20):
            start = source.randrange(len(line) + 1)
            assert rows_with(prefilter_with((line[start : start + 30],)))
        for name, values in batch.metadata.items():
            needle = LabelNeedle(name, values.drop_null()[0].as_py())
            assert rows_with(Prefilter(labels=((needle,),)))
        if not rows_with(prefilter_with(("6c0f5e1a7b9d3c24e8a0b1f2d3c4e5f6a7b8",))):
            skipping.add((pack.footer.version, pack.footer.filters.in_grid))

    assert skipping >= {(2, False), (2, True)}


@pytest.mark.parametrize("spelling", ["{:02x}", "{:02X}"])
def test_unicode_escapes_of_plain_characters_add_the_escaped_marker_key(spelling):
    strings = {
        chr(code): "." * code + "\\u00" + spelling.format(code) for code in range(256)
    }

    marked = {
        char
        for char, text in strings.items()
        if ESCAPED in ngram_keys(np.frombuffer(text.encode(), np.uint8))
    }

    assert marked == {*string.ascii_letters, *string.digits, *"-._:"}


@pytest.mark.parametrize(
    "escaped", [[], [r'{"id": "\u0061bsent-from-all-other-lines"}']]
)
def test_parsed_value_is_sought_in_escapes_only_if_the_pack_has_any(escaped):
    source = random.Random(1)
    lines = [[a_line(source) for _ in range(200)] for _ in range(40)]
    needle = LabelNeedle("id", "absent-from-all-other-lines", True)

    found = Groups([escaped, *lines]).holding(labels=[(needle,)])

    assert found[0] == any(found) == bool(escaped)


def mixed(number):
    number = number * 0x9E3779B97F4A7C15 % 2**64
    return number ^ number >> 32


def hash_by_definition(data, seed):
    found = mixed((seed + len(data)) % 2**64)
    for at in range(0, len(data), 8):
        found = mixed(found ^ int.from_bytes(data[at : at + 8], "little"))
    return mixed(found)


@pytest.mark.parametrize("value", ["x", "12345678", TRACE + "é"])
def test_metadata_keys_match_the_reference_implementation(value):
    state = hash_by_definition(value.encode(), hash_by_definition(b"trace", 0))
    partition = state >> 58 << 26
    expected = [partition | (state := mixed(state)) >> 38 for _ in range(3)]
    columns = (pa.array([each], pa.large_string()) for each in ("trace", value))

    assert _value_keys(*columns).tolist() == expected


def keys_by_definition(text, window):
    """The keys of indexed n-grams, computed one by one."""
    lower = [byte | 0x20 for byte in text]
    pairs = [a * 0x1F35 ^ b for a, b in itertools.pairwise(lower)]
    ranks = [
        (a * 0x9E37 + b) * 0x6F4D % 2**16
        for a, b in zip(pairs, pairs[2:], strict=False)
    ]
    grams = range(len(text) - 5)
    indexed = {at for at in grams if ranks[at] < 4096}
    for start in grams[: 1 - window]:
        lowest = min(ranks[start : start + window])
        indexed |= {at for at in range(start, start + window) if ranks[at] == lowest}
    return sorted(
        {(ranks[at] | ranks[at + 2] << 16) * 0x9E3779B1 % 2**32 for at in indexed}
    )


@pytest.mark.parametrize("window", [7, 11])
@pytest.mark.parametrize(
    "size", [0, 5, 6, 11, 12, 15, 16, 70, 2053, 2054, 2058, 2062, 2069, 4200]
)
def test_ngram_keys_match_the_reference_implementation(size, window):
    """Text sizes are near the lengths of an n-gram, a window and a kernel block."""
    text = random.Random(size).randbytes(size)

    keys = ngram_keys(np.frombuffer(text, np.uint8), window)

    assert sorted(set(keys.tolist())) == keys_by_definition(text, window)


def test_new_filters_contain_all_keys_that_earlier_releases_look_up():
    text = np.frombuffer(random.Random(1).randbytes(5000), np.uint8)

    assert set(ngram_keys(text, UNNAMED_WINDOW).tolist()) < set(
        ngram_keys(text).tolist()
    )


def test_filters_without_a_recorded_window_size_use_the_legacy_size():
    for pack in stored_packs("f25f94c5", "shop"):
        selection = selection_of(pack)
        lines = pack.run(row_read(selection, Columns())).line.to_pylist()
        assert pack.footer.filters.window == UNNAMED_WINDOW
        for text in (line[start:][:14] for line in lines[:20] for start in (0, 5, 9)):
            if query := BloomQuery.of(prefilter_with((text,)), selection.streams):
                assert pack.run(bloom_read(selection, query))


def test_short_id_skips_row_groups_if_the_needle_shows_its_start():
    rng = random.Random(3)
    ids = [[f"{rng.getrandbits(32):08x}" for _ in range(50)] for _ in range(20)]
    groups = Groups(
        [[f"req-{each} {rng.getrandbits(900):x}" for each in own] for own in ids]
    )

    found = np.array([groups.holding((f"-{own[7].upper()}",)) for own in ids])

    assert found.diagonal().all()
    assert found.sum() < 26


@pytest.mark.parametrize(("digits", "keys_count"), [(8, 0), (32, 1), (50, 2), (99, 3)])
def test_ids_get_only_the_keys_that_fit_their_share(digits, keys_count):
    rng = random.Random(digits)
    lines = [f"={rng.getrandbits(4 * digits):0{digits}x}" for _ in range(1_000)]

    groups = Groups([lines])

    assert groups.pack.footer.filters.id_keys.tolist() == [keys_count]
    assert all(groups.holding((line[:9],)) == [True] for line in lines[:100])
