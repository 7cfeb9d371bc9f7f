"""The querier's requests and responses."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from loki_py.errors import QueryInvalid
from loki_py.logql import ast
from loki_py.logql.exec.entry_ids import Page
from loki_py.logql.parser import parse
from loki_py.model.matchers import Matcher
from loki_py.model.results import Result
from loki_py.querier.plan.explain import LeafPlan
from loki_py.querier.shared_ranges import SharedRanges
from loki_py.scan.spec import NOTHING_SKIPPED, ReadStats, Skipped


@dataclass(frozen=True, slots=True)
class RangeRequest:
    """A query over a range of time.

    Attributes:
        start_ns, end_ns: as requested; log queries return [start_ns, end_ns),
            metric queries evaluate at both ends.
        step_ns: the time between evaluations of a metric query, positive.
        limit: maximum number of entries that a log query returns, positive.
        newest_first: the direction of a log query.
        interval_ns: minimum time between entries of a stream, 0 for every entry.
        categorized: return stream labels, metadata and parsed labels separately.
        tags: the caller's query tags, with lower-case names.
        afresh: bypass the result cache.
        explain: also return the physical plan.
        is_rule: whether the ruler runs it.
        page: where a log query begins within a timestamp, and which ids it returns.
    """

    query: str
    start_ns: int
    end_ns: int
    step_ns: int
    limit: int
    newest_first: bool = True
    interval_ns: int = 0
    categorized: bool = False
    tags: Mapping[str, str] = field(default_factory=dict)
    afresh: bool = False
    explain: bool = False
    is_rule: bool = False
    page: Page | None = None


@dataclass(frozen=True, slots=True)
class InstantRequest:
    """A metric query at one time.

    Attributes:
        shared: results of range aggregations, shared with the tenant's other queries
            for the same evaluation time; None if there are no such queries.
        explain: also return the physical plan.
        is_rule: whether the ruler runs it.
    """

    query: str
    time_ns: int
    limit: int
    newest_first: bool = True
    tags: Mapping[str, str] = field(default_factory=dict)
    shared: SharedRanges | None = None
    explain: bool = False
    is_rule: bool = False


@dataclass(frozen=True, slots=True)
class MetadataRequest:
    """A request for the labels and streams that have entries in [start, end].

    Attributes:
        selectors: stream selectors, of which a stream must match at least one;
            none means every stream.
    """

    start_ns: int
    end_ns: int
    selectors: Sequence[str] = ()


MatcherGroups = Sequence[tuple[Matcher, ...]]


def matcher_groups(selectors: Sequence[str]) -> MatcherGroups:
    """Return the matchers of each selector.

    Without selectors, return one empty group, which matches every stream.

    Raises: QueryInvalid.
    """
    if not selectors or (len(selectors) == 1 and _is_empty(selectors[0])):
        return [()]
    return [_matchers_of(text) for text in selectors]


def _matchers_of(text: str) -> tuple[Matcher, ...]:
    if _is_empty(text):
        raise QueryInvalid(f"0 matchers in group: {text}")
    expr = parse(text)
    if isinstance(expr, ast.LogQuery) and not expr.stages:
        return expr.matchers
    raise QueryInvalid("only label matchers are supported")


def _is_empty(text: str) -> bool:
    return "".join(text.split()) == "{}"


@dataclass(frozen=True, slots=True)
class QueryCost:
    """What one query cost.

    Attributes:
        read: cost of reading, summed over all leaves of the plan.
        exec_ns: duration without `queue_ns`.
        queue_ns: time in the queue.
        subqueries_count: parts that the query was split into.
        rows_matched: entries left after the pipeline.
        rows_returned: entries in the result.
        streams_matched: streams that the selectors match.
        ingesters_reached: ingesters that were queried.
        bytes_estimated: line bytes of all matching chunks, from the index.
        skipped: chunks that were not read.
        plans: the physical plan of each leaf, if `explain` was requested.
        is_restricted: whether this comes from `of_visible_streams`.
    """

    read: ReadStats = field(default_factory=ReadStats)
    exec_ns: int = 0
    queue_ns: int = 0
    subqueries_count: int = 1
    rows_matched: int = 0
    rows_returned: int = 0
    streams_matched: int = 0
    ingesters_reached: int = 0
    bytes_estimated: int = 0
    skipped: Skipped = NOTHING_SKIPPED
    plans: Sequence[LeafPlan] | None = None
    is_restricted: bool = False

    def of_visible_streams(self) -> QueryCost:
        """Return only the figures that hidden streams have no effect on.

        Streams share blocks, row groups and Bloom filters. So the amount that a search
        reads or skips would reveal whether a hidden line contains its string.
        """
        plans = self.plans and [
            LeafPlan(each.matchers, each.chunks_count, (), (), 0) for each in self.plans
        ]
        read = ReadStats(chunks_matched=self.read.chunks_matched)
        return replace(
            self, read=read, skipped=NOTHING_SKIPPED, plans=plans, is_restricted=True
        )


@dataclass(frozen=True, slots=True)
class QueryResponse:
    """The result of a query, with its cost.

    Attributes:
        warnings: about missing or lossy data; shown with the result.
    """

    result: Result
    cost: QueryCost
    warnings: tuple[str, ...] = ()
