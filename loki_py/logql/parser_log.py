"""Parse selectors, label filters and pipelines."""

from collections.abc import Callable
from functools import reduce

from loki_py.errors import QueryInvalid
from loki_py.logql import ast
from loki_py.logql.cursor import Cursor, check_height
from loki_py.logql.lexer import (
    BYTES,
    DURATION,
    FLAG,
    FUNCTIONS,
    IDENTIFIER,
    NUMBER,
    STRING,
)
from loki_py.logql.literals import TextInvalid, parse_float
from loki_py.logql.patterns import parse_pattern
from loki_py.logql.regexps import compile_regexp, group_names
from loki_py.model.labels import NAME_PATTERN
from loki_py.model.matchers import Matcher, MatchType

CHAIN_MAX = 150
"""How many operands of one operator form a group; each adds a level to the tree."""

MATCH_TYPES = {match_type.value: match_type for match_type in MatchType}
_COMPARE_OPS = {op.value: op for op in ast.BinaryOp if op.is_comparison}
_COMPARE_OPS["="] = ast.BinaryOp.EQUAL
_FILTER_STARTS = (IDENTIFIER, "(")


def parse_matchers(cursor: Cursor) -> tuple[Matcher, ...]:
    """Return the matchers of `{…}`; there may be none."""
    cursor.expect("{")
    cursor.check(IDENTIFIER, "}")
    matchers = () if cursor.kind == "}" else cursor.listed(_matcher)
    cursor.expect("}", ",")
    return matchers


def _matcher(cursor: Cursor, name: str = "") -> Matcher:
    """Parse `name op "value"`; the caller may have read the name already."""
    name = name or cursor.expect_text(IDENTIFIER)
    op = cursor.expect("=", "=~", "!~", "!=").kind
    value = cursor.expect_text(STRING)
    if op in {"=~", "!~"}:
        _parsed(compile_regexp, value)
    return Matcher(name, MATCH_TYPES[op], value)


def _parsed[T](parse: Callable[[str], T], text: str, prefix: str = "") -> T:
    """Parse a token's text; raise any error in it as QueryInvalid."""
    try:
        return parse(text)
    except TextInvalid as error:
        raise QueryInvalid(f"parse error : {prefix}{error}") from None


def parse_label_filter(cursor: Cursor) -> ast.LabelFilter:
    """Parse a whole label filter expression, including `and`, `,` and `or`."""
    tree = _filters(cursor, 0)
    check_height(tree)
    return tree


def _filters(cursor: Cursor, precedence: int) -> ast.LabelFilter:
    """Return operands joined by operators of at least this precedence.

    `and` binds tighter than `or`. A comma, or no operator at all, takes everything
    that follows as its right side, regardless of precedence.
    """
    with cursor.nested():
        left = _primary(cursor)
        while True:
            kind = cursor.kind
            if kind == "," or kind in _FILTER_STARTS:
                cursor.take_if(",")
                left = ast.AndFilter(left, _filters(cursor, 0))
            elif kind == "and" and precedence <= 2:
                left = _chain(cursor, left, ast.AndFilter, precedence=3)
            elif kind == "or" and precedence <= 1:
                left = _chain(cursor, left, ast.OrFilter, precedence=2)
            else:
                return left


def _chain(
    cursor: Cursor,
    first: ast.LabelFilter,
    join: type[ast.AndFilter | ast.OrFilter],
    *,
    precedence: int,
) -> ast.LabelFilter:
    """Join the operands of a repeated operator; a long list is joined in groups."""
    operands, operator = [first], cursor.kind
    while cursor.take_if(operator):
        operands.append(_filters(cursor, precedence))
    starts = range(0, len(operands), CHAIN_MAX)
    return reduce(join, [reduce(join, operands[at : at + CHAIN_MAX]) for at in starts])


def _primary(cursor: Cursor) -> ast.LabelFilter:
    if cursor.take_if("("):
        tree = _filters(cursor, 0)
        cursor.close()
        return tree
    name = cursor.expect_text(*_FILTER_STARTS)
    if cursor.kind in {"=~", "!~"}:
        return ast.StringFilter(_matcher(cursor, name))
    if cursor.kind not in _COMPARE_OPS:
        raise cursor.unexpected()
    op = cursor.take().kind
    if op in MATCH_TYPES and cursor.kind == STRING:
        value = cursor.expect_text(STRING)
        return ast.StringFilter(Matcher(name, MATCH_TYPES[op], value))
    if op in MATCH_TYPES and cursor.take_if("ip"):
        return ast.IpFilter(name, cursor.argument(STRING), is_negative=op == "!=")
    if op in MATCH_TYPES and cursor.take_if("pattern"):
        cursor.expect("(")
        patterns = cursor.listed(lambda at: at.expect_text(STRING))
        cursor.expect(")", ",")
        return ast.PatternFilter(name, patterns, is_negative=op == "!=")
    if cursor.kind == DURATION:
        return ast.DurationFilter(name, _COMPARE_OPS[op], int(cursor.take().value))
    if cursor.kind == BYTES:
        return ast.BytesFilter(name, _COMPARE_OPS[op], int(cursor.take().value))
    return ast.NumberFilter(name, _COMPARE_OPS[op], parse_number(cursor))


def parse_number(cursor: Cursor) -> float:
    """Return the signed number of a literal or a number filter."""
    if cursor.kind not in {"+", "-", NUMBER}:
        raise cursor.unexpected()
    is_negative = cursor.kind != NUMBER and cursor.take().kind == "-"
    number = number_of(cursor.expect_text(NUMBER))
    return -number if is_negative else number


def number_of(text: str, *, what: str = "literal") -> float:
    return _parsed(parse_float, text, f"unable to parse {what} as a float: ")


_LINE_FILTERS = {op.value: op for op in ast.LineFilterOp}
_CONVERSIONS = {FUNCTIONS[each.value]: each for each in ast.UnwrapConversion}


def parse_pipeline(
    cursor: Cursor, *, allows_unwrap: bool = False
) -> tuple[tuple[ast.Stage, ...], ast.Unwrap | None]:
    """Return the stages that follow a selector, and its `unwrap` if it has one."""
    stages: list[ast.Stage] = []
    while True:
        if cursor.kind in _LINE_FILTERS:
            stages.append(_line_filter(cursor))
        elif cursor.take_if("|"):
            if allows_unwrap and cursor.take_if("unwrap"):
                return tuple(stages), _unwrap(cursor)
            stages.append(_piped(cursor))
        else:
            return tuple(stages), None


def _line_filter(cursor: Cursor) -> ast.LineFilter:
    op = _LINE_FILTERS[cursor.take().kind]
    terms = [_line_term(cursor)]
    while cursor.take_if("or"):
        terms.append(_line_term(cursor))
    return ast.LineFilter(op, tuple(terms))


def _line_term(cursor: Cursor) -> ast.LineTerm:
    if cursor.take_if("ip"):
        return ast.LineTerm(cursor.argument(STRING), is_ip=True)
    return ast.LineTerm(cursor.expect_text(STRING, "ip"))


def _piped(cursor: Cursor) -> ast.Stage:
    if cursor.kind in {IDENTIFIER, "("}:
        return ast.LabelFilterStage(parse_label_filter(cursor))
    parse = _STAGES.get(cursor.kind)
    if parse is None:
        raise cursor.unexpected()
    cursor.take()
    return parse(cursor)


def _logfmt(cursor: Cursor) -> ast.LogfmtParser:
    flags = set()
    while cursor.kind == FLAG:
        flags.add(cursor.take().value)
    return ast.LogfmtParser(
        _extractions(cursor),
        strict="--strict" in flags,
        keep_empty="--keep-empty" in flags,
    )


def _extractions(cursor: Cursor) -> tuple[ast.Extraction, ...]:
    return cursor.listed(_extraction) if cursor.kind == IDENTIFIER else ()


def _extraction(cursor: Cursor) -> ast.Extraction:
    name = cursor.expect_text(IDENTIFIER)
    text = cursor.expect_text(STRING) if cursor.take_if("=") else name
    return ast.Extraction(name, text)


def _pattern(cursor: Cursor, check: Callable[[str], object], stage: str) -> str:
    pattern = cursor.expect_text(STRING)
    _parsed(check, pattern, f"invalid {stage} parser: ")
    return pattern


def _check_groups(pattern: str) -> None:
    compile_regexp(pattern)
    seen: set[str] = set()
    for name in group_names(pattern):
        if not NAME_PATTERN.fullmatch(name):
            raise TextInvalid(f"invalid extracted label name '{name}'")
        if name in seen:
            raise TextInvalid(f"duplicate extracted label name '{name}'")
        seen.add(name)
    if not seen:
        raise TextInvalid("at least one named capture must be supplied")


def _assignment(cursor: Cursor) -> ast.LabelRename | ast.LabelTemplate:
    target = cursor.expect_text(IDENTIFIER)
    cursor.expect("=")
    kind = ast.LabelTemplate if cursor.kind == STRING else ast.LabelRename
    return kind(target, cursor.expect_text(IDENTIFIER, STRING))


def _target(cursor: Cursor) -> ast.LabelTarget:
    name = cursor.expect_text(IDENTIFIER)
    matcher = _matcher(cursor, name) if cursor.kind in MATCH_TYPES else None
    return ast.LabelTarget(name, matcher)


_STAGES: dict[str, Callable[[Cursor], ast.Stage]] = {
    "json": lambda at: ast.JsonParser(_extractions(at)),
    "logfmt": _logfmt,
    "regexp": lambda at: ast.RegexpParser(_pattern(at, _check_groups, "regexp")),
    "pattern": lambda at: ast.PatternParser(_pattern(at, parse_pattern, "pattern")),
    "unpack": lambda _: ast.UnpackParser(),
    "line_format": lambda at: ast.LineFormat(at.expect_text(STRING)),
    "label_format": lambda at: ast.LabelFormat(at.listed(_assignment)),
    "decolorize": lambda _: ast.Decolorize(),
    "drop": lambda at: ast.Drop(at.listed(_target)),
    "keep": lambda at: ast.Keep(at.listed(_target)),
}


def _unwrap(cursor: Cursor) -> ast.Unwrap:
    token = cursor.expect(IDENTIFIER, *_CONVERSIONS)
    conversion = _CONVERSIONS.get(token.kind)
    label = cursor.argument(IDENTIFIER) if conversion else str(token.value)
    filters: list[ast.LabelFilter] = []
    while cursor.take_if("|"):
        filters.append(parse_label_filter(cursor))
        if ast.patterns_in(filters[-1]):
            raise QueryInvalid("parse error : pattern() must come before unwrap")
    return ast.Unwrap(label, conversion, tuple(filters))
