"""The Drain clustering algorithm: which lines share a pattern, and its text."""

import json
import random
from itertools import product

import pytest
from fakes.entry_batches import batch_of

from loki_py.analysis.patterns.drain import CLUSTERS_MAX, Drain
from loki_py.analysis.patterns.tokens import tokens_of
from loki_py.logql.parser import parse_log_query
from loki_py.logql.row_test import row_test_of


def patterns_of(*lines):
    """Return the patterns of the lines, least recently seen first."""
    tree = Drain()
    for line in lines:
        tokens = tokens_of(line)
        if tokens is not None:
            tree.add(tokens)
    return [cluster.pattern for cluster in tree]


@pytest.mark.parametrize(
    ("lines", "pattern"),
    [
        (
            ["took 15ms to flush 3 chunks", "took 7ms to flush 12 chunks"],
            "took <_> to flush <_> chunks",
        ),
        (
            ['level=info ts=1 msg="a b" n=1', 'level=info ts=2 msg="a b" n=2'],
            'level=info ts=<_> msg="a b" n=<_>',
        ),
        (
            [
                '{"msg":"got 5 items from db","n":1}',
                '{"n":2,"msg":"got 7 items from db"}',
            ],
            '<_>"msg":"got <_> items from db"<_>',
        ),
        (
            [
                '{"user": "ann", "n": 1, "ok": true}',
                '{"user": "bob", "n": 2, "ok": true}',
            ],
            '{"user": "<_>", "n": <_>, "ok": true}',
        ),
        (
            ["INFO  [  main]\tworker 1 up\n", "INFO  [  main]\tworker 2 up\n"],
            "INFO  [  main]\tworker <_> up\n",
        ),
        (["the probe gave <nil> again"], "the probe gave <_> again"),
        (
            ["GET /a/1 200 (ok)", "GET /a/2 500 (ok)"],
            "GET <_> (ok)",
        ),
    ],
)
def test_lines_that_differ_in_numbers_share_a_pattern(lines, pattern):
    assert patterns_of(*lines) == [pattern]


def test_dissimilar_lines_get_separate_patterns():
    first, second = "user logged in from home", "disk sda is nearly full"

    assert patterns_of(first, second, first) == [second, first]


@pytest.mark.parametrize(
    "line",
    ["", "too few words", "a " * 81, "x y z w " * 400, '{"n":1}', "!?!? ;;"],
)
def test_lines_too_short_or_too_long_have_no_pattern(line):
    assert tokens_of(line) is None


def test_tree_size_is_bounded_by_evicting_clusters():
    words = ["".join(chr(97 + int(d)) for d in str(n)) for n in range(CLUSTERS_MAX + 5)]
    tree = Drain()

    for word in words:
        tree.add(tokens_of(f"{word} {word}x {word}y {word}z"))

    assert len(tree) <= CLUSTERS_MAX


def nodes_below(node):
    children = node.values() if isinstance(node, dict) else ()
    return sum(1 + nodes_below(child) for child in children)


def test_removing_clusters_prunes_their_branches():
    tree = Drain()
    for words in product("abcdefgh", repeat=4):
        tree.add(tokens_of(" ".join(words) + " end"))

    assert len(tree) == CLUSTERS_MAX
    assert nodes_below(tree._root) <= 4 * CLUSTERS_MAX
    for cluster in tree:
        tree.remove(cluster)
    assert tree._root == {}


def test_only_words_that_several_patterns_share_need_a_node():
    tree, rest = Drain(), " of many more words" * 5
    first = tree.add(tokens_of(f"one line{rest}"))
    assert nodes_below(tree._root) == 1

    second = tree.add(tokens_of(f"one sentence{rest}"))

    assert nodes_below(tree._root) == 4
    assert tree.add(tokens_of(f"one line{rest}")) is first is not second


WORDS = [
    "a", "ab", "b", "1", "12", "a1", "1a", "é", "日本", "<nil>", "<_>", "<", "b>", "",
    " ", "a b", " b=", 'say "a"', '"}', '","b":"', "\\", "a,b", "-", '"msg":"', "\n",
]  # fmt: skip
GAPS = [" ", " ", " ", " ", "  ", "\t", ",", "=", "(", '"', "", "\r\n"]


def similar_lines(rng):
    """Yield lines of one format; some words vary, and the separators rarely do."""
    size, kind = rng.choice([2, 4, 6, 90]), rng.randrange(4)
    fixed = [rng.choice([None, "a", "b", rng.choice(WORDS)]) for _ in range(size)]
    keys = [
        rng.choice(["b", "c", "ts", "<k>", "", "k 1"][: rng.choice([3, 6])])
        for _ in fixed
    ]
    gaps, end = rng.choices(GAPS, k=size), rng.choice(["", "", " ", "\n"])
    varying = rng.choice([WORDS[3:7], WORDS])
    colon = rng.choice([":", ": "])
    for _ in range(30):
        words = [rng.choice(varying) if each is None else each for each in fixed]
        if rng.random() < 0.1:
            gaps[rng.randrange(size)] = rng.choice(GAPS)
        text = "".join(map(str.__add__, gaps, words)).removeprefix(" ")
        quoted = [json.dumps(word, ensure_ascii=False) for word in words]
        if kind == 0:
            yield text + end
        elif kind == 1:
            values = [
                w if w.isalnum() else q for w, q in zip(words, quoted, strict=True)
            ]
            yield " ".join(map("{}={}".format, keys, values)) + end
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
        tree, lines_of = Drain(), {}
        for line in similar_lines(rng):
            if tokens := tokens_of(line):
                lines_of.setdefault(tree.add(tokens), []).append(line)
        for cluster, lines in lines_of.items():
            query = f'{{a="b"}} |> {json.dumps(cluster.pattern, ensure_ascii=False)}'
            passes = row_test_of(parse_log_query(query).stages)
            batch = batch_of([({"a": "b"}, 0, line, {}) for line in lines])
            assert passes(batch).all(), (cluster.pattern, lines)
            checked += len(lines) * (len(set(lines)) > 1)
    assert checked > 200
