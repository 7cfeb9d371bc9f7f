"""Parse metric expressions, and log queries inside them.

Semantic errors do not stop the parser, because Loki reports a later syntax error first.
They are collected in `MetricParser.faults`; the outermost error is reported, or the
leftmost if there are several.
"""

import math
import operator
from collections.abc import Callable

import numpy as np

from loki_py.logql import ast
from loki_py.logql.checks import (
    SELECTOR_TOO_WIDE,
    check_range,
    counted_range,
    is_selective,
    range_parameter,
    vector_parameter,
)
from loki_py.logql.cursor import Cursor, check_height
from loki_py.logql.lexer import (
    DURATION,
    END,
    FUNCTIONS,
    IDENTIFIER,
    NUMBER,
    RANGE,
    STRING,
)
from loki_py.logql.literals import TextInvalid
from loki_py.logql.parser_log import (
    number_of,
    parse_matchers,
    parse_number,
    parse_pipeline,
)
from loki_py.logql.regexps import compile_regexp

_RANGE_FUNCTIONS = {FUNCTIONS[each.value]: each for each in ast.RangeFunction}
_VECTOR_FUNCTIONS = {FUNCTIONS[each.value]: each for each in ast.VectorFunction}
_OPERATORS = {op.value: op for op in ast.BinaryOp}
_ONE_GROUP = ast.Grouping(())
type _Modifier = tuple[bool, ast.VectorMatching | None]
"""Whether a comparison returns 0 or 1, and how series match."""

_PLACEHOLDER = ast.Vector(0)
"""Stands in for a node with a semantic error; parsing fails, so no caller sees it."""


class MetricParser:
    """Parses one expression from a cursor."""

    def __init__(self, cursor: Cursor) -> None:
        self._cursor = cursor
        self.faults: list[str] = []

    def parse(self) -> ast.Expr:
        """Return the expression, which must span the whole text.

        Raises: QueryInvalid for the first syntax error.
        """
        expr = self._expr()
        if self._cursor.kind != END:
            raise self._cursor.unexpected()
        check_height(expr)
        return expr

    def _expr(self, precedence: int = 1, left: ast.Expr | None = None) -> ast.Expr:
        """Return operands joined by operators of at least this precedence."""
        cursor = self._cursor
        with cursor.nested():
            mark = len(self.faults)
            left = left or self._primary()
            while True:
                op = _OPERATORS.get(cursor.kind)
                if op is None or op.precedence < precedence:
                    return left
                cursor.take()
                modifier = self._modifier()
                # `^` is right-associative; all other operators are left-associative.
                right = self._expr(op.precedence + (op is not ast.BinaryOp.POWER))
                left = self._joined(op, modifier, left, right, mark)

    def _joined(
        self,
        op: ast.BinaryOp,
        modifier: _Modifier,
        left: ast.Expr,
        right: ast.Expr,
        mark: int,
    ) -> ast.MetricExpr:
        for side, operand in (("left", left), ("right", right)):
            if isinstance(operand, ast.LogQuery):
                kind = "PipelineExpr" if operand.stages else "MatchersExpr"
                return self._fault(
                    mark,
                    f"unexpected type for {side} leg of binary operation "
                    f"({op.value}): *syntax.{kind}",
                )
            if op.is_set and isinstance(operand, ast.Literal):
                return self._fault(
                    mark,
                    f"unexpected literal for {side} leg of logical/set binary "
                    f"operation ({op.value}): {operand.value:f}",
                )
        assert not isinstance(left, ast.LogQuery)
        assert not isinstance(right, ast.LogQuery)
        if isinstance(left, ast.Literal) and isinstance(right, ast.Literal):
            return ast.Literal(_folded(op, left.value, right.value))
        return ast.BinaryOperation(op, left, right, *modifier)

    def _fault(self, mark: int, message: str) -> ast.MetricExpr:
        """Record a semantic error, replacing the operands' errors from `mark` on."""
        self.faults[mark:] = [message]
        return _PLACEHOLDER

    def _modifier(self) -> _Modifier:
        cursor = self._cursor
        returns_bool = cursor.take_if("bool")
        if cursor.kind not in {"on", "ignoring"}:
            return returns_bool, None
        on = cursor.take().kind == "on"
        labels = parse_label_names(cursor)
        if cursor.kind not in {"group_left", "group_right"}:
            return returns_bool, ast.VectorMatching(labels, on)
        cardinality = ast.MatchCardinality(cursor.take().kind)
        include = parse_label_names(cursor) if cursor.kind == "(" else ()
        return returns_bool, ast.VectorMatching(labels, on, cardinality, include)

    def _primary(self) -> ast.Expr:
        cursor = self._cursor
        kind = cursor.kind
        if kind == "{":
            matchers = parse_matchers(cursor)
            stages, _ = parse_pipeline(cursor)
            if not is_selective(matchers):
                self.faults.append(SELECTOR_TOO_WIDE)
            return ast.LogQuery(matchers, stages)
        if cursor.take_if("("):
            expr = self._expr()
            cursor.close()
            return expr
        if kind in {NUMBER, "+", "-"}:
            return ast.Literal(parse_number(cursor))
        if kind in _RANGE_FUNCTIONS:
            return self._range_aggregation()
        if kind in _VECTOR_FUNCTIONS:
            return self._vector_aggregation()
        if cursor.take_if("VECTOR"):
            return ast.Vector(number_of(cursor.argument(NUMBER), what="vectorExpr"))
        if kind == "LABEL_REPLACE":
            return self._label_replace()
        raise cursor.unexpected()

    def _range_aggregation(self) -> ast.MetricExpr:
        cursor = self._cursor
        function = _RANGE_FUNCTIONS[cursor.take().kind]
        mark = len(self.faults)
        cursor.expect("(")
        text = counted = None
        if function is ast.RangeFunction.APPROX_COUNT_DISTINCT:
            counted = cursor.expect_text(IDENTIFIER)
            cursor.expect(",")
        cursor.check(NUMBER, "{", "(")
        if cursor.kind == NUMBER:
            text = cursor.expect_text(NUMBER)
            cursor.expect(",")
        log_range = _log_range(cursor)
        cursor.expect(")")
        grouping = parse_grouping(cursor)
        try:
            parameter = range_parameter(function, text)
            if counted is not None:
                log_range = counted_range(counted, log_range, grouping)
            check_range(function, log_range, grouping)
        except TextInvalid as error:
            return self._fault(mark, str(error))
        return ast.RangeAggregation(function, log_range, parameter, grouping)

    def _vector_aggregation(self) -> ast.MetricExpr:
        cursor = self._cursor
        function = _VECTOR_FUNCTIONS[cursor.take().kind]
        mark = len(self.faults)
        grouping = parse_grouping(cursor)
        cursor.expect("(", *(() if grouping else ("by", "without")))
        first, parameter = None, None
        if cursor.kind == NUMBER:
            text = cursor.expect_text(NUMBER)
            if cursor.take_if(","):
                parameter = text
            else:
                first = ast.Literal(number_of(text))
        operand = self._metric(self._expr(left=first))
        cursor.close()
        grouping = grouping or parse_grouping(cursor)
        try:
            k = vector_parameter(function, parameter, grouping)
        except TextInvalid as error:
            return self._fault(mark, str(error))
        if isinstance(operand, ast.Literal) and not function.is_sort:
            self.faults.append(SELECTOR_TOO_WIDE)
        if grouping == _ONE_GROUP:
            grouping = None
        return ast.VectorAggregation(function, operand, k, grouping)

    def _label_replace(self) -> ast.MetricExpr:
        cursor = self._cursor
        cursor.take()
        cursor.expect("(")
        mark = len(self.faults)
        operand = self._metric(self._expr())
        if cursor.kind != ",":
            raise cursor.unexpected()
        strings = []
        for _ in range(4):
            cursor.expect(",")
            strings.append(cursor.expect_text(STRING))
        cursor.expect(")")
        target, replacement, source, pattern = strings
        try:
            compile_regexp(f"^(?:{pattern})$")
        except TextInvalid as error:
            return self._fault(mark, f"invalid regex in label_replace: {error}")
        if isinstance(operand, ast.Literal):
            self.faults.append(SELECTOR_TOO_WIDE)
        return ast.LabelReplace(operand, target, replacement, source, pattern)

    def _metric(self, expr: ast.Expr) -> ast.MetricExpr:
        """Check that an argument is a metric; a log query here is a syntax error."""
        if isinstance(expr, ast.LogQuery):
            raise self._cursor.unexpected()
        return expr


def parse_grouping(cursor: Cursor) -> ast.Grouping | None:
    """Return `by (…)` or `without (…)`, None if neither follows."""
    if cursor.kind not in {"by", "without"}:
        return None
    without = cursor.take().kind == "without"
    return ast.Grouping(parse_label_names(cursor), without)


def parse_label_names(cursor: Cursor) -> tuple[str, ...]:
    """Return the names of `(a, b)`; there may be none."""
    cursor.expect("(")
    cursor.check(IDENTIFIER, ")")
    if cursor.take_if(")"):
        return ()
    names = cursor.listed(lambda at: at.expect_text(IDENTIFIER))
    cursor.expect(",", ")")
    return names


def _log_range(cursor: Cursor) -> ast.LogRange:
    if cursor.kind == "{":
        return _selector_range(cursor, in_parentheses=False)
    cursor.expect("{", "(")
    with cursor.nested():
        if cursor.kind == "{":
            return _selector_range(cursor, in_parentheses=True)
        log_range = _log_range(cursor)
    cursor.expect(")")
    return log_range


def _selector_range(cursor: Cursor, *, in_parentheses: bool) -> ast.LogRange:
    """Parse a log range; with `in_parentheses`, also consume the closing `)`."""
    matchers = parse_matchers(cursor)
    stages, unwrap = parse_pipeline(cursor, allows_unwrap=True)
    is_closed = in_parentheses and cursor.take_if(")")
    if not is_closed and cursor.kind != RANGE:
        close = [")"] if in_parentheses else []
        raise cursor.unexpected(() if unwrap is None else (RANGE, *close, "|"))
    range_ns = int(cursor.expect(RANGE).value)
    offset_ns = int(cursor.expect(DURATION).value) if cursor.take_if("offset") else 0
    if not stages and unwrap is None and not is_closed:
        stages, unwrap = parse_pipeline(cursor, allows_unwrap=True)
    if in_parentheses and not is_closed:
        cursor.expect(")")
    return ast.LogRange(ast.LogQuery(matchers, stages), range_ns, unwrap, offset_ns)


def _folded(op: ast.BinaryOp, left: float, right: float) -> float:
    """Return `left op right` by IEEE 754; comparisons give 1 or 0."""
    with np.errstate(all="ignore"):
        return float(_ON_NUMBERS[op.value](left, right))


def _power(left: float, right: float) -> float:
    try:
        return math.pow(left, right)
    except OverflowError, ValueError:
        return float(np.power(left, right))


_ON_NUMBERS: dict[str, Callable[[float, float], float]] = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": np.divide,
    "%": np.fmod,
    "^": _power,
    **ast.COMPARISONS,
}
