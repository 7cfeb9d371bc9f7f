"""Regular expressions on columns give the same results as RE2."""

import functools

import polars as pl
import pytest
import re2

from loki_py.logql.literals import TextInvalid
from loki_py.logql.regexps import compile_regexp
from loki_py.logql.stages.captures import PROBED_ROWS_MIN, _captured
from loki_py.logql.stages.open_ends import trimmed
from loki_py.logql.stages.regex import Regex, anchored, any_of, rust_pattern, tokens_of

STRINGS = [
    "", "a", "A", "ab", "abc", "a\nb", "\n", "a b", "  ", "\t", "1", "0123456789",
    "status=500", "error", "ERROR", "Error in X", "é", "É", "K", "k", "ſ", "s", "S",
    "日本語", "٣", "a_b", "a-b", "a.b", "x{2}", "[x]", "]", "^", "$", "\\", "a\\b",
    "\x0b", "\r\n", "foo\x00bar", "aaaa", "::1", "10.0.0.1", '"quoted"', "&&", "~~",
    "--", "a&&b", "\u2028", "\u0085", "\u00a0", "_", "Ω", "ω", "ß", "ẞ", "İ", "ı", "i",
    "aB", "AB", "A\nB", "a\nB\n", "\n\n", "a\n", "\na", "xx", "abab", "aa",
    "a-c", "a^", "|",
    "日本", "ÀÉ", "à", "Σς", "\ufeff", "\u200b", "🙂",
    "a🙂b", "10", "er", "\x7f", "\u017f",
]  # fmt: skip
PATTERNS = [
    "", "a", "a|b", "a|", "^$", "^a", "a$", r"\Aa\z", ".", ".+", "(?s).", "(?s)a.b",
    "(?m)^b", "(?m)a$", "(?i)error", "(?i)k", "(?i)s", "(?i)é", "(?i)ß", "(?i)Ω",
    "(?i)i", r"\d", r"\D", r"\w+", r"\W", r"\s", r"\S", r"\bb\b", r"\B", r"[\d]",
    r"[\w-]", r"[^\s]", r"[^\d\w]", "[[:alpha:]]", "[[:^alpha:]]", "[[:space:]]",
    "[a-c]", "[^a-c]", "[]]", "[^]]", r"[\]]", r"[\[]", "[[]", "[a[b]", "[&&]",
    "[a&&b]", "[~~]", "[--]", "[a-]", "[-a]", "[+--]", r"\.", r"\-", r"\/", r"\"",
    r"\=", r"\&", r"\~", r"\_", r"\ ", r"\<", r"\>", r"\x41", r"\x{1F600}", r"\pL",
    r"\p{Greek}", r"\PN", r"\Qa.b\E", r"\C", "x{2}", "a{2}", "a{2,}", "a{1,3}",
    "a{,3}", "{", "}", "a{", "(?P<n>a)b", "(?:ab)+", "(?i:A)B", "(?-s)a.b", "(?U)a+",
    "a+?", "a*?", "(a|ab)(c|bcd)", "((a)|(b))*", r"\n", r"\t", r"\r\n", r"\v", r"\f",
    r"\a", r"\0", r"\07", r"[\x00-\x20]", "日", "[日本]", "é|É", r"5\d\d", "#", "a#b",
    "(?i)[k]", "(?i)[^k]", r"(?i)\w", "[α-ω]", "(?i)[α-ω]", r"\b", "(a*)*", "(|a)+",
    "a**", "^*", "(?i)ı", r"[[:word:]]", r"\z", "(?x) a", r"[\b]", r"a\Z", "(?<n>a)",
]  # fmt: skip
QUIET = re2.Options()
QUIET.log_errors = False


@functools.cache
def compiled(pattern):
    try:
        return re2.compile(pattern, QUIET)
    except re2.error:
        return None


PATTERNS += [
    ".*",
    ".*?a.*?",
    "(?i).*B.*",
    r".*a\.*",
    r"a\\.*",
    ".*a|b.*",
    "a|.*",
    ".*^b",
    ".*a.*|.*b.*",
    "(.*a.*|c).*",
    "(?:.*a.*)|(?:.*b)",
    "(.*a){2}",
    "(.*a.*)?b",
    "(?i).*k.*|.*s",
    "(?-s).*a.*",
    ".*(?-s)a.*|b",
    ".*.*a",
    ".*|a",
    "[.]*a[.*]",
    "(?i)" + "|".join([".*K.*", "s", "eRR", "a-C", *(f"id {n}" for n in range(20))]),
]
VALID = [pattern for pattern in PATTERNS if compiled(pattern) is not None]


@pytest.mark.parametrize("pattern", VALID)
def test_column_search_agrees_with_re2(pattern):
    """A string matches in the column if and only if RE2 finds the pattern in it."""
    want = [compiled(pattern).search(text) is not None for text in STRINGS]

    got = Regex(pattern).found_in(pl.Series(STRINGS))

    assert dict(zip(STRINGS, got.tolist(), strict=True)) == dict(
        zip(STRINGS, want, strict=True)
    )


@pytest.mark.parametrize("pattern", VALID)
def test_anchored_column_search_agrees_with_re2(pattern):
    """A label matcher's pattern must match the whole value, line breaks included."""
    whole = compiled(f"(?s)^(?:{pattern})$")
    want = [whole.search(text) is not None for text in STRINGS]

    got = anchored(pattern).found_in(pl.Series(STRINGS))

    assert got.tolist() == want


@pytest.mark.parametrize("names", [["whole"], ["whole", "rest"], []])
@pytest.mark.parametrize("pattern", [one for one in VALID if one != r"\C"])
def test_named_groups_agree_with_re2(pattern, names):
    """With one requested group, several, or none."""
    grouped = f"(?P<whole>{pattern})(?P<rest>.*)"
    columns = Regex(grouped).groups_of(pl.Series(STRINGS), names)

    matches = [compiled(grouped).search(text) for text in STRINGS]

    for name, column in zip(names, columns, strict=True):
        assert column.to_list() == [(m and m.group(name)) or "" for m in matches]


@pytest.mark.parametrize(
    "pattern", [r"\pL", r"\Qa\E", r"\C", "[a&&b]", "[a--b]", "[~~]", "(?U)a", r"\x41"]
)
def test_pattern_with_engine_specific_syntax_runs_in_re2(pattern):
    """Patterns that Rust's regex engine may interpret differently run in RE2."""
    assert rust_pattern(pattern) is None


@pytest.mark.parametrize("usual", ["a b", " ", "unmatched", None])
@pytest.mark.parametrize("pattern", ["(?P<x>a)? (?P<y>b*)", r"(?P<x>\pL)? (?P<y>X?)"])
def test_only_lines_without_a_match_lack_the_labels(pattern, usual):
    lines = [*[usual] * PROBED_ROWS_MIN, *STRINGS, None]

    found = _captured(Regex(pattern), pl.Series(lines, dtype=pl.String), ["x", "y"])

    matches = [compiled(pattern).search(line or "") for line in lines]
    for name in "xy":
        assert found[name].to_list() == [m and (m.group(name) or "") for m in matches]


def test_capture_group_never_splits_a_multibyte_character():
    (first,) = Regex(r"(?P<first>\C)").groups_of(pl.Series(["ab", "日本"]), ["first"])

    assert first.to_list() == ["a", "日"]


def test_list_with_open_ends_is_searched_like_the_plain_one():
    assert trimmed(tokens_of(".*a.*|(?:.*b|c.*)|.*d")).pattern == "a|(?:b|c)|d"


def test_several_patterns_find_together_what_one_of_them_finds():
    for start in range(0, len(VALID), 8):
        patterns = VALID[start : start + 8]
        want = [any(compiled(p).search(text) for p in patterns) for text in STRINGS]

        found = [each.found_in(pl.Series(STRINGS)) for each in any_of(patterns)]

        assert [*map(any, zip(*found, strict=True))] == want, patterns


def test_common_pattern_runs_in_the_rust_engine():
    """The Rust engine is faster than RE2 because it processes whole columns."""
    assert rust_pattern(r"level=(error|warn).*status=5\d\d") is not None


def test_null_never_matches():
    """A missing value matches nothing, not even the empty pattern."""
    assert Regex("").found_in(pl.Series([None], dtype=pl.String)).tolist() == [False]
    assert Regex(r"\pL*").found_in(pl.Series([None], dtype=pl.String)).tolist() == [
        False
    ]


@pytest.mark.parametrize(
    ("pattern", "why"),
    [
        ("a{1001}", "invalid repeat count"),
        ("(a{1000}){1000}", "invalid repeat count"),
        (r"\pL{1000}", "expression too large"),
        (r"(\pL\PN){500}", "expression too large"),
    ],
)
def test_pattern_that_would_compile_to_a_large_program_is_refused(pattern, why):
    """A short pattern must not be able to allocate much memory."""
    with pytest.raises(TextInvalid, match=why):
        compile_regexp(pattern)


@pytest.mark.parametrize("pattern", ["(a*)*b", "(a|aa)+$", "(.*)(.*)(.*)x", "(a+)+$"])
def test_catastrophic_backtracking_pattern_takes_linear_time(pattern):
    """On this line, even quadratic work would take hours, and the test never end."""
    lines = pl.Series(["a" * 10_000_000 + "c"])

    assert Regex(pattern).found_in(lines).tolist() == [False]
