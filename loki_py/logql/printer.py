"""Print a syntax tree as canonical text, which parses to an equal tree.

As in Loki, sizes are rounded to one decimal and ranges to the millisecond.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import groupby

from loki_py.base.encoding.sizes import decimal_size_text
from loki_py.logql import ast
from loki_py.logql.lexer import SYMBOLS
from loki_py.logql.literals import (
    print_float,
    print_go_duration,
    print_prometheus_duration,
)
from loki_py.model.labels import quote
from loki_py.model.matchers import Matcher


def print_expr(expr: ast.Expr) -> str:
    """Return the canonical text of a query, on one line."""
    match expr:
        case ast.LogQuery():
            stages = map(print_stage, expr.stages)
            return " ".join([print_matchers(expr.matchers), *stages])
        case ast.RangeAggregation():
            first, unwrap = _range_parts(expr, _plain)
            body = " ".join([print_expr(expr.range.query), *unwrap])
            arguments = ",".join([*first, body + _window(expr.range)])
            return f"{expr.function.value}({arguments}){_grouping(expr.grouping)}"
        case ast.VectorAggregation():
            parameter = "" if expr.parameter is None else f"{expr.parameter},"
            return f"{_head(expr)}({parameter}{print_expr(expr.operand)})"
        case ast.BinaryOperation():
            left, right = print_expr(expr.left), print_expr(expr.right)
            return f"({left} {_operator(expr)} {right})"
        case ast.Literal():
            return print_float(expr.value)
        case ast.Vector():
            return f"vector({expr.value:f})"
        case ast.LabelReplace():
            printed = ",".join(_replace_arguments(expr))
            return f"label_replace({print_expr(expr.operand)},{printed})"


def writable_label(name: str) -> tuple[str, str]:
    """Return the name by which a query can use a label, and the stage that it needs.

    A reserved word such as `offset` can be read only by a template, which copies it.
    """
    if name.lower() not in SYMBOLS:
        return name, ""
    return f"{name}_", f'| label_format {name}_="{{{{.{name}}}}}"'


def print_matchers(matchers: Iterable[Matcher]) -> str:
    """Return `{a="1", b=~"2"}`."""
    return "{" + ", ".join(map(str, matchers)) + "}"


def _range_parts(
    expr: ast.RangeAggregation, print_number: Callable[[float], str]
) -> tuple[list[str], list[str]]:
    """Return the argument before the range, and the unwrap clause; none or one each."""
    unwrap = expr.range.unwrap
    if unwrap and expr.function is ast.RangeFunction.APPROX_COUNT_DISTINCT:
        return [unwrap.label], []
    first = [] if expr.parameter is None else [print_number(expr.parameter)]
    return first, [_unwrap(unwrap)] if unwrap else []


def _window(log_range: ast.LogRange) -> str:
    """Return `[5m] offset 1h0m0s`."""
    text = f"[{print_prometheus_duration(log_range.range_ns)}]"
    if log_range.offset_ns:
        text += f" offset {print_go_duration(log_range.offset_ns)}"
    return text


def _unwrap(unwrap: ast.Unwrap) -> str:
    """Print an unwrap clause, such as `| unwrap bytes(size) | status > 200`."""
    label = unwrap.label
    if unwrap.conversion is not None:
        label = f"{unwrap.conversion.value}({label})"
    filters = "".join(f" | {print_label_filter(tree)}" for tree in unwrap.filters)
    return f"| unwrap {label}{filters}"


def print_stage(stage: ast.Stage) -> str:  # noqa: C901 - one case a stage
    """Return one stage with its pipe or operator."""
    match stage:
        case ast.LineFilter():
            terms = " or ".join(map(_line_term, stage.terms))
            return f"{stage.op.value} {terms}"
        case ast.JsonParser():
            return f"| json{_extractions(stage.extractions)}"
        case ast.LogfmtParser():
            flags = " --strict" if stage.strict else ""
            flags += " --keep-empty" if stage.keep_empty else ""
            return f"| logfmt{flags}{_extractions(stage.extractions)}"
        case ast.RegexpParser():
            return f"| regexp {quote(stage.pattern)}"
        case ast.PatternParser():
            return f"| pattern {quote(stage.pattern)}"
        case ast.UnpackParser():
            return "| unpack"
        case ast.LabelFilterStage():
            return f"| {print_label_filter(stage.filter)}"
        case ast.LineFormat():
            return f"| line_format {quote(stage.template)}"
        case ast.LabelFormat():
            return "| label_format " + ",".join(
                f"{item.target}={item.source}"
                if isinstance(item, ast.LabelRename)
                else f"{item.target}={quote(item.template)}"
                for item in stage.assignments
            )
        case ast.Decolorize():
            return "| decolorize"
        case ast.Drop() | ast.Keep():
            targets = ",".join(str(each.matcher or each.name) for each in stage.targets)
            return f"| {'drop' if isinstance(stage, ast.Drop) else 'keep'} {targets}"


def print_label_filter(tree: ast.LabelFilter) -> str:
    """Return a label filter; `and` and `or` expressions are put in parentheses."""
    match tree:
        case ast.StringFilter():
            return str(tree.matcher)
        case ast.NumberFilter():
            return f"{tree.name}{tree.op.value}{_plain(tree.value)}"
        case ast.DurationFilter():
            return f"{tree.name}{tree.op.value}{print_go_duration(tree.value_ns)}"
        case ast.BytesFilter():
            return f"{tree.name}{tree.op.value}{decimal_size_text(tree.value_bytes)}"
        case ast.IpFilter():
            op = "!=" if tree.is_negative else "="
            return f"{tree.name}{op}ip({quote(tree.pattern)})"
        case ast.PatternFilter():
            op = "!=" if tree.is_negative else "="
            return f"{tree.name}{op}pattern({', '.join(map(quote, tree.patterns))})"
        case ast.AndFilter() | ast.OrFilter():
            left, right = print_label_filter(tree.left), print_label_filter(tree.right)
            return (
                f"( {left} {'or' if isinstance(tree, ast.OrFilter) else ','} {right} )"
            )


def _operator(operation: ast.BinaryOperation) -> str:
    """Return the operator and its modifiers, `> bool on (a) group_left (b)`."""
    parts = [operation.op.value]
    if operation.returns_bool:
        parts.append("bool")
    matching = operation.matching
    if matching is not None:
        parts.append("on" if matching.on else "ignoring")
        parts.append(f"({','.join(matching.labels)})")
        if matching.cardinality is not ast.MatchCardinality.ONE_TO_ONE:
            parts.append(matching.cardinality.value)
            parts.append(f"({','.join(matching.include)})")
    return " ".join(parts)


def _replace_arguments(expr: ast.LabelReplace) -> Iterator[str]:
    return map(quote, (expr.target, expr.replacement, expr.source, expr.pattern))


def _head(expr: ast.VectorAggregation) -> str:
    """Return text such as `sum by (a,b)`; an empty `by ()` is redundant and omitted."""
    return expr.function.value + _grouping(expr.grouping).removesuffix(" by ()")


def _grouping(grouping: ast.Grouping | None) -> str:
    if grouping is None:
        return ""
    return f" {'without' if grouping.without else 'by'} ({','.join(grouping.labels)})"


def _plain(value: float) -> str:
    return print_float(value, exponent=False)


def _line_term(term: ast.LineTerm) -> str:
    return f"ip({quote(term.value)})" if term.is_ip else quote(term.value)


def _extractions(items: Iterable[ast.Extraction]) -> str:
    text = ",".join(f"{item.name}={quote(item.expression)}" for item in items)
    return text and f" {text}"


LINE_CHARS_MAX = 100
"""The length above which `pretty` splits a node's text into several lines."""


def pretty(expr: ast.Expr) -> str:
    """Pretty-print a query for the format_query API, splitting long expressions."""
    text = print_expr(expr)
    if len(text.encode()) <= LINE_CHARS_MAX:
        return text
    match expr:
        case ast.LogQuery():
            stages = map(_indented, _stage_lines(expr.stages))
            return "\n".join([print_matchers(expr.matchers), *stages])
        case ast.RangeAggregation():
            first, unwrap = _range_parts(expr, print_float)
            body = "\n  ".join([pretty(expr.range.query), *unwrap])
            call = _call(expr.function.value, *first, f"{body} {_window(expr.range)}")
            return call + _grouping(expr.grouping)
        case ast.VectorAggregation():
            first = [] if expr.parameter is None else [str(expr.parameter)]
            return _call(_head(expr), *first, pretty(expr.operand))
        case ast.BinaryOperation():
            left, right = (_indented(_leg(expr, e)) for e in (expr.left, expr.right))
            return f"{left}\n{_operator(expr)}\n{right}"
        case ast.LabelReplace():
            return _call(
                "label_replace", pretty(expr.operand), *_replace_arguments(expr)
            )
    return text


def _stage_lines(stages: Sequence[ast.Stage]) -> Iterator[str]:
    """Yield a line of text for each stage; adjacent line filters share a line."""
    for is_filter, run in groupby(stages, lambda s: isinstance(s, ast.LineFilter)):
        printed = map(print_stage, run)
        yield from [" ".join(printed)] if is_filter else printed


def _leg(parent: ast.BinaryOperation, leg: ast.MetricExpr) -> str:
    """Pretty-print an operand, in parentheses if operator precedence requires them."""
    text = pretty(leg)
    if not isinstance(leg, ast.BinaryOperation) or "\n" not in text:
        return text
    # Operators of equal precedence are left-associative, except for `^`.
    groups_here = (leg is parent.left) != (parent.op is ast.BinaryOp.POWER)
    binds = leg.op.precedence >= parent.op.precedence + (not groups_here)
    return text if binds else _call("", text)


def _call(head: str, *arguments: str) -> str:
    return f"{head}(\n" + _indented(",\n".join(arguments)) + "\n)"


def _indented(text: str) -> str:
    return "  " + text.replace("\n", "\n  ")
