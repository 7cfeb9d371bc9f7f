"""The LogQL syntax tree: selectors and stages, ranges, aggregations and arithmetic.

Every node is frozen, hashable and free of positions: two queries that differ
only in spacing, comments, quoting or redundant parentheses have equal trees.
Durations are int nanoseconds, sizes int bytes. The parser guarantees what the
docstrings state (checked regular expressions, templates, patterns, groupings),
so that a plan made from a tree needs no error paths for them.
"""

import operator
from collections.abc import Callable
from dataclasses import dataclass, replace
from enum import Enum
from typing import Any

from loki_py.logql.patterns import parse_key, parse_path
from loki_py.model.matchers import Matcher

# ---------------------------------------------------------------- line filters


class LineFilterOp(Enum):
    """The six line filter operators, by their text."""

    CONTAINS = "|="
    NOT_CONTAINS = "!="
    REGEXP = "|~"
    NOT_REGEXP = "!~"
    PATTERN = "|>"
    NOT_PATTERN = "!>"

    @property
    def is_negative(self) -> bool:
        """Whether a line passes only if no term matches."""
        return self.value.startswith("!")


@dataclass(frozen=True, slots=True)
class LineTerm:
    """One operand of a line filter.

    Attributes:
        value: the text, RE2 pattern, `<_>` pattern or IP pattern.
        is_ip: whether the term was written `ip("…")`; CONTAINS and NOT_CONTAINS only.
    """

    value: str
    is_ip: bool = False


@dataclass(frozen=True, slots=True)
class LineFilter:
    """A line filter such as `|= "a" or "b"`.

    A line passes if any term matches or, with a negative operator, if none does.

    Attributes:
        terms: at least one, in the order written.
    """

    op: LineFilterOp
    terms: tuple[LineTerm, ...]


# --------------------------------------------------------------------- parsers


@dataclass(frozen=True, slots=True)
class Extraction:
    """`name="expression"` of a json or logfmt stage.

    Attributes:
        expression: as written; defaults to the name.
    """

    name: str
    expression: str

    @property
    def path(self) -> tuple[str | int, ...]:
        """The path that a json stage reads: keys as str, array positions as int."""
        return parse_path(self.expression)

    @property
    def key(self) -> str:
        """The key that a logfmt stage reads, spelled as a label name."""
        return parse_key(self.expression)


@dataclass(frozen=True, slots=True)
class JsonParser:
    """`| json`: extracts the listed fields, or every field if none are listed."""

    extractions: tuple[Extraction, ...] = ()


@dataclass(frozen=True, slots=True)
class LogfmtParser:
    """`| logfmt`: extracts the listed keys, or every key if none are listed."""

    extractions: tuple[Extraction, ...] = ()
    strict: bool = False
    keep_empty: bool = False


@dataclass(frozen=True, slots=True)
class RegexpParser:
    """`| regexp`: the pattern compiles, has a named group, and names are unique."""

    pattern: str


@dataclass(frozen=True, slots=True)
class PatternParser:
    """`| pattern`: the pattern has a named capture; see `patterns.parse_pattern`."""

    pattern: str


@dataclass(frozen=True, slots=True)
class UnpackParser:
    """`| unpack`."""


# --------------------------------------------------------------- label filters


COMPARISONS: dict[str, Callable[[Any, Any], Any]] = {
    "==": operator.eq,
    "!=": operator.ne,
    ">": operator.gt,
    ">=": operator.ge,
    "<": operator.lt,
    "<=": operator.le,
}
"""The function of each comparison operator; works on numbers and on columns."""


@dataclass(frozen=True, slots=True)
class StringFilter:
    """`level=~"warn|error"`: a missing label compares as the empty string."""

    matcher: Matcher


@dataclass(frozen=True, slots=True)
class NumberFilter:
    """`status>=500`."""

    name: str
    op: BinaryOp
    value: float


@dataclass(frozen=True, slots=True)
class DurationFilter:
    """`latency>250ms`."""

    name: str
    op: BinaryOp
    value_ns: int


@dataclass(frozen=True, slots=True)
class BytesFilter:
    """`size>5KB`."""

    name: str
    op: BinaryOp
    value_bytes: int


@dataclass(frozen=True, slots=True)
class IpFilter:
    """`addr=ip("10.0.0.0/8")`; the pattern is a valid address, range or network."""

    name: str
    pattern: str
    is_negative: bool = False


@dataclass(frozen=True, slots=True)
class PatternFilter:
    """`__line__=pattern("order <#> paid")`; one of the patterns must match."""

    name: str
    patterns: tuple[str, ...]
    is_negative: bool = False


@dataclass(frozen=True, slots=True)
class AndFilter:
    """Two filters that must both pass, joined by `and`, a comma or just a space."""

    left: LabelFilter
    right: LabelFilter


@dataclass(frozen=True, slots=True)
class OrFilter:
    """Two filters joined by `or`; at least one must pass."""

    left: LabelFilter
    right: LabelFilter


type LabelFilter = (
    StringFilter
    | NumberFilter
    | DurationFilter
    | BytesFilter
    | IpFilter
    | PatternFilter
    | AndFilter
    | OrFilter
)


def patterns_in(tree: LabelFilter) -> list[PatternFilter]:
    if isinstance(tree, AndFilter | OrFilter):
        return patterns_in(tree.left) + patterns_in(tree.right)
    return [tree] if isinstance(tree, PatternFilter) else []


@dataclass(frozen=True, slots=True)
class LabelFilterStage:
    """`| filter`: the whole filter expression that follows one pipe."""

    filter: LabelFilter


# ------------------------------------------------------------------ formatting


@dataclass(frozen=True, slots=True)
class LineFormat:
    """`| line_format "…"`: the template compiles."""

    template: str


@dataclass(frozen=True, slots=True)
class LabelRename:
    """`target=source` of label_format."""

    target: str
    source: str


@dataclass(frozen=True, slots=True)
class LabelTemplate:
    """`target="template"` of label_format; the template compiles."""

    target: str
    template: str


@dataclass(frozen=True, slots=True)
class LabelFormat:
    """`| label_format a=b, c="{{.d}}"`: targets are unique."""

    assignments: tuple[LabelRename | LabelTemplate, ...]


@dataclass(frozen=True, slots=True)
class Decolorize:
    """`| decolorize`."""


@dataclass(frozen=True, slots=True)
class LabelTarget:
    """A label named by drop or keep, with an optional condition on its value.

    Attributes:
        matcher: the condition on the label called `name`; None if unconditional.
    """

    name: str
    matcher: Matcher | None = None


@dataclass(frozen=True, slots=True)
class Drop:
    """`| drop a, b="x"`."""

    targets: tuple[LabelTarget, ...]


@dataclass(frozen=True, slots=True)
class Keep:
    """`| keep a, b="x"`."""

    targets: tuple[LabelTarget, ...]


type Stage = (
    LineFilter
    | JsonParser
    | LogfmtParser
    | RegexpParser
    | PatternParser
    | UnpackParser
    | LabelFilterStage
    | LineFormat
    | LabelFormat
    | Decolorize
    | Drop
    | Keep
)


@dataclass(frozen=True, slots=True)
class LogQuery:
    """A stream selector and its pipeline.

    Attributes:
        matchers: in the order written; at least one does not match the empty string.
        stages: in the order of evaluation.
    """

    matchers: tuple[Matcher, ...]
    stages: tuple[Stage, ...] = ()


class UnwrapConversion(Enum):
    """How an unwrapped label becomes a number; without a conversion, as a float."""

    BYTES = "bytes"
    DURATION = "duration"
    DURATION_SECONDS = "duration_seconds"


@dataclass(frozen=True, slots=True)
class Unwrap:
    """`| unwrap bytes(size) | filter…`.

    Attributes:
        conversion: None for plain floats.
        filters: the label filters that follow, one per pipe; run after the conversion.
    """

    label: str
    conversion: UnwrapConversion | None = None
    filters: tuple[LabelFilter, ...] = ()


@dataclass(frozen=True, slots=True)
class LogRange:
    """The entries that a range aggregation reads, per evaluation time T.

    The window is (T - offset_ns - range_ns, T - offset_ns].
    """

    query: LogQuery
    range_ns: int
    unwrap: Unwrap | None = None
    offset_ns: int = 0


class RangeFunction(Enum):
    """Aggregations over time, by name."""

    COUNT_OVER_TIME = "count_over_time"
    RATE = "rate"
    RATE_COUNTER = "rate_counter"
    BYTES_OVER_TIME = "bytes_over_time"
    BYTES_RATE = "bytes_rate"
    AVG_OVER_TIME = "avg_over_time"
    SUM_OVER_TIME = "sum_over_time"
    MIN_OVER_TIME = "min_over_time"
    MAX_OVER_TIME = "max_over_time"
    STDVAR_OVER_TIME = "stdvar_over_time"
    STDDEV_OVER_TIME = "stddev_over_time"
    QUANTILE_OVER_TIME = "quantile_over_time"
    FIRST_OVER_TIME = "first_over_time"
    LAST_OVER_TIME = "last_over_time"
    ABSENT_OVER_TIME = "absent_over_time"
    APPROX_COUNT_DISTINCT = "approx_count_distinct"


class VectorFunction(Enum):
    """Aggregations over series, by name."""

    SUM = "sum"
    AVG = "avg"
    COUNT = "count"
    MAX = "max"
    MIN = "min"
    STDDEV = "stddev"
    STDVAR = "stdvar"
    TOPK = "topk"
    BOTTOMK = "bottomk"
    APPROX_TOPK = "approx_topk"
    SORT = "sort"
    SORT_DESC = "sort_desc"

    @property
    def is_sort(self) -> bool:
        return self in {VectorFunction.SORT, VectorFunction.SORT_DESC}


@dataclass(frozen=True, slots=True)
class Grouping:
    """`by (…)` or `without (…)`; `by ()` puts everything in one group."""

    labels: tuple[str, ...]
    without: bool = False


@dataclass(frozen=True, slots=True)
class RangeAggregation:
    """A range aggregation: `function(parameter, range) grouping`.

    The parser has checked that the function allows the unwrap and the grouping. The
    label of `approx_count_distinct(label, …)` is stored as the range's unwrap, because
    it likewise supplies the samples and is left out of the series.

    Attributes:
        parameter: the quantile; None for every other function.
        grouping: None keeps all labels as they are after the pipeline.
    """

    function: RangeFunction
    range: LogRange
    parameter: float | None = None
    grouping: Grouping | None = None


@dataclass(frozen=True, slots=True)
class VectorAggregation:
    """`function grouping (parameter, operand)`.

    Attributes:
        parameter: the k of topk, bottomk and approx_topk, greater than 0.
        grouping: None puts everything in one group, as `by ()` does.
    """

    function: VectorFunction
    operand: MetricExpr
    parameter: int | None = None
    grouping: Grouping | None = None


class BinaryOp(Enum):
    """Operators between metric expressions; each value is the operator's text."""

    OR = "or"
    AND = "and"
    UNLESS = "unless"
    EQUAL = "=="
    NOT_EQUAL = "!="
    GREATER = ">"
    GREATER_EQUAL = ">="
    LESS = "<"
    LESS_EQUAL = "<="
    ADD = "+"
    SUBTRACT = "-"
    MULTIPLY = "*"
    DIVIDE = "/"
    MODULO = "%"
    POWER = "^"

    @property
    def precedence(self) -> int:
        """How tightly the operator binds, 1 (or) to 6 (power, right-associative)."""
        return _PRECEDENCE[self.value]

    @property
    def is_set(self) -> bool:
        return self in {BinaryOp.OR, BinaryOp.AND, BinaryOp.UNLESS}

    @property
    def is_comparison(self) -> bool:
        return self.value in COMPARISONS


_PRECEDENCE = {
    op: precedence
    for precedence, ops in enumerate(
        (("or",), ("and", "unless"), ("==", "!=", ">", ">=", "<", "<="),
         ("+", "-"), ("*", "/", "%"), ("^",)), start=1
    )
    for op in ops
}  # fmt: skip


class MatchCardinality(Enum):
    """Which side of a binary operation may have several series per match."""

    ONE_TO_ONE = "one-to-one"
    GROUP_LEFT = "group_left"
    GROUP_RIGHT = "group_right"


@dataclass(frozen=True, slots=True)
class VectorMatching:
    """`on (…) group_left (…)`.

    Attributes:
        labels: the labels listed after `on` or `ignoring`.
        on: true if series are matched by `labels`; false if by all other labels.
        include: labels of the "one" side that are copied to the result.
    """

    labels: tuple[str, ...]
    on: bool
    cardinality: MatchCardinality = MatchCardinality.ONE_TO_ONE
    include: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class BinaryOperation:
    """`left op right`; the parser folds an operation on two literals into one.

    Attributes:
        returns_bool: whether a comparison returns 0 or 1 and keeps every series.
        matching: None matches series on all labels, one to one.
    """

    op: BinaryOp
    left: MetricExpr
    right: MetricExpr
    returns_bool: bool = False
    matching: VectorMatching | None = None


@dataclass(frozen=True, slots=True)
class Literal:
    """A number."""

    value: float


@dataclass(frozen=True, slots=True)
class Vector:
    """`vector(n)`: one series without labels."""

    value: float


@dataclass(frozen=True, slots=True)
class LabelReplace:
    """`label_replace(operand, target, replacement, source, pattern)`.

    Attributes:
        pattern: a valid RE2 expression, which is anchored when it is evaluated.
    """

    operand: MetricExpr
    target: str
    replacement: str
    source: str
    pattern: str


type MetricExpr = (
    RangeAggregation
    | VectorAggregation
    | BinaryOperation
    | Literal
    | Vector
    | LabelReplace
)

type Expr = LogQuery | MetricExpr


def rewritten(
    expr: MetricExpr, rewrite: Callable[[MetricExpr], MetricExpr]
) -> MetricExpr:
    """Return the expression with every node rewritten, operands first."""
    match expr:
        case VectorAggregation() | LabelReplace():
            expr = replace(expr, operand=rewritten(expr.operand, rewrite))
        case BinaryOperation(_, left, right):
            left, right = rewritten(left, rewrite), rewritten(right, rewrite)
            expr = replace(expr, left=left, right=right)
    return rewrite(expr)
