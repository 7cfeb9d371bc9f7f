"""Examples of what shapes decide, and of what they must leave to the lines."""

import random

import pytest
from fakes.entry_batches import batch_of
from fakes.rigs.shape_blocks import decided_share, shapes_of

from loki_py.logql.shapes.automata import regexp_automaton


def share_of(template, stages):
    """`$s` is a status, which is stored; `$n`, `$x` and `$w` have too many values."""
    rng = random.Random(1)
    lines = [
        template.replace("$s", rng.choice(["200", "404", "500"]))
        .replace("$n", str(rng.getrandbits(50)))
        .replace("$x", f"{rng.getrandbits(96):x}")
        .replace("$w", "".join(rng.choices("ghijklmnopqrstuvwxyz", k=12)))
        for _ in range(400)
    ]
    _, shapes = shapes_of(lines, budget_bytes=1_000)
    batch = batch_of([({"app": "a"}, n, line) for n, line in enumerate(lines)])
    return decided_share(shapes, batch, stages, ["a"])


@pytest.mark.parametrize(
    ("template", "stages"),
    [
        ("trace $x failed", '|= "" |~ "(?i)FAILED|error" != "mirror"'),
        ("trace $x code=$s", '|= "code=5"'),
        ("took $nms", r"|~ `took \d+ms`"),
        ("user $w left", '|= "left"'),
        ("запрос $x отклонён", '|~ "(?i)ОТКЛОН"'),
        ("job $x: done", '|> "job <_>: done"'),
        ('{"id":"$x","n":$n,"a":$s,"u":"$w \\"$w\\""}', "| json | a >= 400"),
        ('{"a":0$s.1.2,"k8s":"\\u00e9$n"}', "| json"),
        ('{"m":"$w b=$w","b":{"c":$s}}', '| json a="b.c" | logfmt'),
        ("$n no JSON $w", "| json"),
        ('$n id=$x msg="$w $w" a=$sms', "| logfmt | a > 0.3s"),
        ("$n b=$s", '| logfmt c="b" | label_format a=`{{div .c 100}}xx`'),
        ('$n $w "GET /$w H" $s "$w $w $w $w"', '| pattern `<_> <_> "<_>" <a> <_>`'),
        ("$x [main] got [$n]", r"| regexp `\[(?P<a>\w+)\]`"),
        ("$x $w $s $n", r"| regexp `^\S+ \w+ (?P<a>\d{3}) `"),
    ],
)
def test_shapes_decide_all_rows(template, stages):
    assert share_of(template, stages) == 1


@pytest.mark.parametrize(
    ("template", "stages"),
    [
        ("trace $x failed", '|= "trace 4"'),
        ("trace $x failed", '|= "e failed"'),
        ("trace $x", '|~ "(?i)BAD|error"'),
        ("user $w left", '|= "root"'),
        ("took $nms", r"|~ ` \d{15}ms`"),
        ('{"a":$n}', "| json"),
        ('{"b":$x,"a":1}', "| json"),
        ("a=$s", "| logfmt --strict"),
        ("$n:$n a:b", "| pattern `<_>:<a>`"),
        ("id $x", r"| regexp `(?P<a>[a-f]{2})`"),
        ("a=$s", "| decolorize | logfmt"),
    ],
)
def test_shapes_decide_no_row(template, stages):
    assert share_of(template, stages) == 0


@pytest.mark.parametrize(
    "pattern",
    [
        "a*",
        "(a*)+b",
        r"\pL",
        r"a\B",
        "(?m)^a",
        "a{129}",
        "a{01}",
        "(" * 40 + "a" + ")" * 40,
    ],
)
def test_expression_outside_the_argument_has_no_automaton(pattern):
    assert regexp_automaton(pattern) is None
