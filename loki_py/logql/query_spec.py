"""A query with its parameters, from which any process can build the same plan. Pure."""

from dataclasses import dataclass, replace

from loki_py.logql import ast
from loki_py.logql.parser import PARSED_CHARS_MAX, parse
from loki_py.logql.plan import SERIES_MAX_DEFAULT, Plan, plan_of
from loki_py.scan.spec import Scan


@dataclass(frozen=True, slots=True)
class QuerySpec:
    """The text of a query and its parameters; see `plan_of`.

    Attributes:
        afresh: whether to bypass the result cache.
    """

    text: str
    start_ns: int
    end_ns: int
    step_ns: int
    limit: int
    forward: bool
    interval_ns: int = 0
    instant: bool = False
    categorize: bool = False
    afresh: bool = False

    def from_time(self, first_ns: int) -> QuerySpec:
        """Return a log query without the times that it reads before `first_ns`."""
        if self.forward:
            return replace(
                self, start_ns=min(max(self.start_ns, first_ns), self.end_ns)
            )
        return replace(self, end_ns=max(min(self.end_ns, first_ns + 1), self.start_ns))

    def plan(
        self,
        expr: ast.Expr,
        *,
        series_max: int = SERIES_MAX_DEFAULT,
        truncates: bool = False,
    ) -> Plan:
        """Return the plan of `expr`, the parsed form of `text`; raises QueryInvalid."""
        return plan_of(
            expr,
            start_ns=self.start_ns,
            end_ns=self.end_ns,
            step_ns=self.step_ns,
            limit=self.limit,
            forward=self.forward,
            interval_ns=self.interval_ns,
            instant=self.instant,
            categorize=self.categorize,
            series_max=series_max,
            truncates=truncates,
            is_repeated=len(self.text) <= PARSED_CHARS_MAX and expr is parse(self.text),
        )


@dataclass(frozen=True, slots=True)
class LeafSpec:
    """Identifies one leaf of a query's plan by its index."""

    query: QuerySpec
    leaf: int

    def scan(self) -> Scan:
        """Return what the leaf reads. Raises: QueryInvalid."""
        return self.query.plan(parse(self.query.text)).leaves[self.leaf].scan
