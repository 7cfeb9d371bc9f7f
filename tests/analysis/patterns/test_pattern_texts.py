"""Which lines share a pattern, and its text."""

import json
import random

import polars as pl
import pytest
from fakes.entry_batches import batch_of

from loki_py.analysis.patterns.line_patterns import line_patterns_of
from loki_py.logql.messages.masking import framed_messages_of, masked, messages_of
from loki_py.logql.parser import parse_log_query
from loki_py.logql.row_test import row_test_of


def patterns_of(*lines):
    return line_patterns_of(framed_messages_of(pl.Series(lines))).to_list()


@pytest.mark.parametrize(
    ("lines", "pattern"),
    [
        (
            ["took 15ms to flush 3 chunks", "took 7ms to flush 12 chunks"],
            "took <_> to flush <_> chunks",
        ),
        (
            ['level=info ts=1 msg="a b" n=1', 'level=info ts=2 msg="a b" n=2'],
            '<_> msg="a b"<_>',
        ),
        (
            [
                '{"msg":"got 5 items from db","n":1}',
                '{"n":2,"msg":"got 7 items from db"}',
            ],
            '<_>"msg":"got <_> items from db"<_>',
        ),
        (
            [json.dumps({"user": c, "n": ord(c), "ok": True}) for c in "abcd"],
            '{"user": "<_>", "n": <_>, "ok": true}',
        ),
        (
            ["INFO  [  main]\tworker 1 up\n", "INFO  [  main]\tworker 2 up\n"],
            "INFO  [  main]\tworker <_> up\n",
        ),
        (["the probe gave <nil> again"], "the probe gave <_> again"),
        (
            ["GET /a/1 200 (ok)", "GET /a/2 500 (ok)"],
            "GET <_> <_> (ok)",
        ),
        (['{"n":1}', '{"n":2}'], '{"n":<_>}'),
        (["[Sun Dec 04] May I", "[Mon Jan 11] May I"], "[<_> <_> <_>] May I"),
        (["订单123扣款失败", "订单４５扣款失败"], "订单<_>扣款失败"),
        (["заказ12 за 15мс", "заказ3 за ٧мс"], "заказ<_> за <_>мс"),
        (["took 15µs for müller1", "took 2ms for bo2"], "took <_> for <_>"),
        ([f"用户{name}登录成功" for name in "abcd"], "用户<_>登录成功"),
        (
            [f"user {name} left" for name in ["张三", "李四", "王五", "ann"]],
            "user <_> left",
        ),
        ([json.dumps(f"😀 да{n}") for n in (1, 2)], r'"\ud83d\ude00 \u0434\u0430<_>"'),
        ([r'"a \\u0414\\u0410 1"', r'"a \\u0414\\u0410 2"'], r'"a \\u0414\\u0410 <_>"'),
        (
            ["\x1b[1;31mERROR\x1b[0m 5 lost", "\x1b[33mERROR\x1b[m 6 lost"],
            "<_>ERROR<_> <_> lost",
        ),
        ([json.dumps("\x1b[31mERROR")], '"<_>ERROR"'),
        (["é " * 300, "é " * 400], "é " * 200 + "<_>"),
    ],
)
def test_lines_that_differ_in_numbers_share_a_pattern(lines, pattern):
    assert {*patterns_of(*lines)} == {pattern}


def test_sentences_without_spaces_stay_apart_behind_one_header():
    lines = [
        f"INFO shop - {text}"
        for text in ["登录成功", "支付成功", "登录失败", "扣款失败", "网关超时"]
    ]

    assert patterns_of(*lines) == lines


def test_words_with_many_values_become_wildcards_and_rare_messages_stay():
    lines = [f"user {name} has logged in" for name in ("ann", "bo", "cy", "di", "ed")]
    rare = ["disk is full, giving up", "user accounts are locked now"]

    assert patterns_of(*lines, *rare) == ["user <_> has logged in"] * 5 + rare


def test_dissimilar_lines_get_separate_patterns():
    first, second = "user logged in from home", "disk sda is nearly full"

    assert patterns_of(first, second, first) == [first, second, first]


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ('{"error":{"message":"a"},"msg" : "b \\" c"}', 'b \\" c'),
        ('{"log":"","event":"a","body":"b"}', "a"),
        ('msg="a"', "a"),
        ('errmsg="a" message="b"', "b"),
        ('msg="cut', 'msg="cut'),
        ("", ""),
        (None, None),
    ],
)
def test_message_is_a_quoted_field_or_the_line(line, message):
    assert messages_of(pl.Series([line])).to_list() == [message]


def test_masking_twice_changes_nothing():
    once = masked(pl.Series(["1 " * 300, "x" * 500, "a\\n5", "Dec 4"]))

    assert masked(once).equals(once)


WORDS = [
    "a", "ab", "b", "1", "12", "a1", "1a", "é", "日本", "<nil>", "<_>", "<", "b>", "",
    " ", "a b", " b=", 'say "a"', '"}', '","b":"', "\\", "a,b", "-", '"msg":"', "\n",
    "\U0010fffd", "\U0010fffc", "%", "|", ":", "n", "Dec", 'msg="',
    "订单123扣款失败", "\x1b[31m", "\\u043d\\u0435", "\\u003c", "\\ud800", "да1",
]  # fmt: skip
GAPS = [" ", " ", " ", " ", "  ", "\t", ",", "=", "(", '"', "", "\r\n"]


def similar_lines(rng):
    """Yield lines of one format; some words vary, and the separators rarely do."""
    size, kind = rng.choice([2, 4, 6, 90]), rng.randrange(4)
    fixed = [rng.choice([None, "a", "b", rng.choice(WORDS)]) for _ in range(size)]
    keys = [
        rng.choice(["b", "c", "msg", "<k>", "", "k 1"][: rng.choice([3, 6])])
        for _ in fixed
    ]
    gaps, end = rng.choices(GAPS, k=size), rng.choice(["", "", " ", "\n"])
    varying = rng.choice([WORDS[3:7], WORDS])
    colon = rng.choice([":", ": "])
    for _ in range(30):
        words = [rng.choice(varying) if each is None else each for each in fixed]
        if rng.random() < 0.1:
            gaps[rng.randrange(size)] = rng.choice(GAPS)
        text = "".join(map(str.__add__, gaps, words, strict=False)).removeprefix(" ")
        quoted = [json.dumps(word, ensure_ascii=False) for word in words]
        if kind == 0:
            yield text + end
        elif kind == 1:
            values = [
                w if w.isalnum() else q for w, q in zip(words, quoted, strict=True)
            ]
            yield " ".join(map("{}={}".format, keys, values, strict=False)) + end
        elif kind == 2:
            yield json.dumps({"a": words[0], "msg": text, "n": [words[-1]]}) + end
        else:
            values = [
                w if w.isdigit() else q for w, q in zip(words, quoted, strict=True)
            ]
            pairs = (f'"{k}"{colon}{v}' for k, v in zip(keys, values, strict=True))
            yield "{" + ",".join(pairs) + "}" + end


@pytest.mark.parametrize("seed", range(4))
def test_every_pattern_matches_all_its_lines(seed):
    """The LogQL filter `|> pattern` passes each line that the pattern was made from."""
    rng, checked = random.Random(seed), 0
    for _ in range(40):
        every, lines_of = [*similar_lines(rng)], {}
        for line, pattern in zip(every, patterns_of(*every), strict=True):
            lines_of.setdefault(pattern, []).append(line)
        for pattern, lines in lines_of.items():
            query = f'{{a="b"}} |> {json.dumps(pattern, ensure_ascii=False)}'
            passes = row_test_of(parse_log_query(query).stages)
            batch = batch_of([({"a": "b"}, 0, line, {}) for line in lines])
            assert passes(batch).all(), (pattern, lines)
            checked += len(lines) * (len(set(lines)) > 1)
    assert checked > 200
