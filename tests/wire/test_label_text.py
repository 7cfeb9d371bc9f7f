"""Label strings: the grammar and Prometheus' error messages."""

import tracemalloc
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from loki_py.base.runtime.caches import CACHES
from loki_py.base.runtime.generations import GENERATION_S
from loki_py.errors import RequestRejected
from loki_py.model.labels import LabelSet
from loki_py.wire.label_cache import LabelCache
from loki_py.wire.label_text import _Parser, parse_labels

names = st.from_regex(r"[a-zA-Z_][a-zA-Z0-9_]{0,5}", fullmatch=True)
values = st.text(st.characters(exclude_categories=["Cs"]), min_size=1, max_size=10)


@given(st.dictionaries(names, values, max_size=4))
def test_a_printed_label_set_parses_to_itself(labels):
    label_set = LabelSet.of(labels)

    assert parse_labels(label_set.text) == label_set


@pytest.mark.parametrize(
    ("text", "printed"),
    [
        ("{}", "{}"),
        ('{b="2",a="1"}', '{a="1", b="2"}'),
        ('{ a = "1" , }', '{a="1"}'),
        ("{a='x\\'y'}", '{a="x\'y"}'),
        ("{a=`x\\n`}", '{a="x\\\\n"}'),
        (r'{a="\x41\101\u00e9\U0001F680\t"}', '{a="AAé🚀\\t"}'),
        (r'{a="\xc3\xa9\\x41"}', '{a="é\\\\x41"}'),
        ('{a="",b="1"}', '{b="1"}'),
    ],
)
def test_valid_label_strings_are_parsed(text, printed):
    assert parse_labels(text).text == printed


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "1:1: parse error: unexpected end of input"),
        ('{a-b="c"}', "1:3: parse error: unexpected character inside braces: '-'"),
        ('{a="b"', "1:7: parse error: unexpected end of input inside braces"),
        ("{a}", '1:3: parse error: unexpected "}" in label set, expected "="'),
        ('{a!="b"}', '1:3: parse error: unexpected <op:!=> in label set, expected "="'),
        (
            "{a=b}",
            '1:4: parse error: unexpected identifier "b" in label set, expected string',
        ),
        ('{a="b', "1:4: parse error: unterminated quoted string"),
        ("{a=`b", "1:4: parse error: unterminated raw string"),
        ('{a="b"} x', '1:9: parse error: unexpected identifier "x"'),
        ('{a="b", c}', '1:10: parse error: unexpected "}" in label set'),
        ('{é="b"}', "1:2: parse error: unexpected character inside braces: 'é'"),
        ('{a="b",\nc-d="e"}', "2:2: parse error: unexpected character inside braces"),
        (r'{a="\z"}', "1:4: parse error: unknown escape sequence U+007A 'z'"),
    ],
)
def test_parse_errors_give_the_position(text, reason):
    with pytest.raises(RequestRejected) as caught:
        parse_labels(text)

    assert str(caught.value).startswith("couldn't parse labels: " + reason)


@pytest.mark.parametrize(
    "text",
    [
        "{" * 100_000,
        '{a="' + "\\" * 100_001,
        "{" + 'a="b",' * 20_000,
        '{a="' + "x" * 10**6,
    ],
    ids=["braces", "backslashes", "pairs", "unterminated"],
)
def test_a_hostile_string_is_rejected_in_linear_time(text):
    with pytest.raises(RequestRejected):
        parse_labels(text)


def test_the_cache_retains_used_keys_and_stays_bounded():
    cache = LabelCache(keys_max=2)
    often = LabelSet.of({"a": "b"})
    cache.put(b"often", often)

    for index in range(10):
        cache.put(b"%d" % index, LabelSet.of({"n": str(index)}))
        assert cache.find(b"often") is often

    assert cache.find(b"0") is None
    assert cache.find(b"9") is not None


def test_the_cache_evicts_unused_streams():
    """A key that is still in use is retained, however old it is."""
    now_s = 0
    cache = LabelCache(clock=lambda: now_s)
    cache.put(b"gone", LabelSet.of({"a": "gone"}))
    often = LabelSet.of({"a": "b"})
    cache.put(b"often", often)

    for index in range(3):
        now_s += GENERATION_S + 1
        cache.put(b"%d" % index, LabelSet.of({"n": str(index)}))
        assert cache.find(b"often") is often

    assert cache.find(b"gone") is None


def test_text_without_escapes_is_accepted_or_refused_as_by_the_full_parser():
    def outcome(parse, text):
        try:
            return parse(text).pairs
        except RequestRejected as error:
            return str(error)

    pieces = 'a="1"', 'b=""', 'c="d=e, }"', 'f="\n"', ",", " ", "}", "1"
    for inner in product(["", *pieces], repeat=4):
        text = "{" + "".join(inner) + "}"

        assert outcome(parse_labels, text) == outcome(
            lambda text: LabelSet.of(_Parser(text).pairs()), text
        )


@pytest.mark.parametrize(("length", "is_kept"), [(10, True), (4_000, False)])
def test_cache_holds_fewer_long_keys(monkeypatch, length, is_kept):
    monkeypatch.setattr(CACHES, "scale", 0.001)
    cache, keys = LabelCache(), [bytes([number]) * length for number in range(100)]

    for key in keys:
        cache.put(key, LabelSet.of({"a": "b"}))

    assert (cache.find(keys[0]) is not None) == is_kept


@pytest.mark.parametrize("length", [1_000, 5_000])
def test_evicted_and_uncached_label_sets_leave_no_pairs_behind(length):
    cache = LabelCache(keys_max=10)

    tracemalloc.start()
    for number in range(1_000):
        key = str(number).zfill(length).encode()
        cache.get_all([key], lambda key: LabelSet.of({"pod": key.decode()}))
    used_bytes, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert used_bytes < 200 * length
