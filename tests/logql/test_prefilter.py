"""Prefilter: the strings that a line must contain to pass the filters of a query."""

import random
from itertools import product

import pytest

from loki_py.logql.literals import TextInvalid
from loki_py.logql.parser import parse
from loki_py.logql.prefilter import prefilter_of
from loki_py.logql.regexps import compile_regexp
from loki_py.logql.required_strings import regexp_clauses


@pytest.mark.parametrize(
    ("filters", "expected"),
    [
        ('|= "abc" != "no" |= "def"', (("abc",), ("def",))),
        ('|= "abc" or "def"', (("abc", "def"),)),
        ('|= "abc" or ""', (("abc",),)),
        ('|~ "ab+c"', (("ab",), ("c",))),
        ('|~ "id=(one|two) x*end"', (("id=",), ("one", "two"), (" ",), ("end",))),
        ('|~ "(?i)status task"', (("tatu",),)),
        ('|> "<_>took <_> ms"', (("took ",), (" ms",))),
        ('|= ip("10.0.0.1")', ()),
        ('!~ "abc" !> "<_>abc"', ()),
        ('| logfmt |= "abc"', (("abc",),)),
        ('| line_format "{{.a}}" |= "abc"', ()),
        ('| decolorize |= "abc"', ()),
        ('| unpack |= "abc"', ()),
    ],
)
def test_prefilter_has_the_strings_that_line_filters_require(filters, expected):
    needles = prefilter_of(parse(f'{{a="b"}} {filters}').stages)

    assert tuple(each.strings for each in needles.lines) == expected


@pytest.mark.parametrize(
    ("stages", "expected"),
    [
        ("| a=`b`", [[("a", "b", False)]]),
        ("| json | logfmt | drop __error__ | a=`b c`", [[("a", "b c", True)]]),
        ("| a=`b` |= `x` | json | c=`d`", [[("a", "b", False)], [("c", "d", True)]]),
        ("| a=`b` and c > 1", [[("a", "b", False)]]),
        ("| a=`b` or c=`d`", [[("a", "b", False), ("c", "d", False)]]),
        ("| a=`b` or c > 1", []),
        ("| a!=`b` | c=``", []),
        ("| a_extracted=`b` | __tenant_id__=`t`", []),
        ("| label_format a=c | a=`b`", []),
        ("| line_format `a=b` | logfmt | a=`b`", []),
        ("| unpack | a=`b`", []),
    ],
)
def test_prefilter_has_the_values_that_label_filters_require(stages, expected):
    needles = prefilter_of(parse(f'{{a="b"}} {stages}').stages)

    assert list(map(list, needles.labels)) == expected


TOKENS = r"a bc (b) (?:a|bc) [ab] . \w \. ^ $ | (|a) (?i:K) (?i) a? b* c+ c{0,2} a{2} é"
TOKENS = [*TOKENS.split(), "(ab)?", "(ab)+"]
STRINGS = ["".join(t) for n in range(4) for t in product("abc.", repeat=n)]
STRINGS += ["\u212a", "kabc", "É", "éa", "bcK"]


def test_every_regexp_match_contains_the_required_strings():
    """Random patterns of a few tokens, checked against all short strings."""
    rng = random.Random(3)
    for _ in range(1000):
        pattern = "".join(rng.choices(TOKENS, k=rng.randrange(1, 6)))
        clauses = regexp_clauses(pattern)
        if not clauses:
            continue
        lacking = [
            text for text in STRINGS
            if not all(any(n.lower() in text.lower() for n in c) for c in clauses)
        ]  # fmt: skip
        try:
            matches = compile_regexp(pattern)
        except TextInvalid:
            continue
        assert not [text for text in lacking if matches.search(text)], pattern


def test_unknown_regexp_syntax_yields_no_required_strings():
    for pattern in (r"\Qabc\E", r"\pLabc", r"abc\x41", "(?P<n>a"):
        assert regexp_clauses(pattern) == []
