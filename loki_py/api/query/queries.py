"""Routes for range, instant and legacy queries, and for formatting a query."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Annotated, Literal

from fastapi import APIRouter, Depends, Query

from loki_py.api.dependencies import Queries, Tenants
from loki_py.api.http.parameters import (
    LIMIT_DEFAULT,
    Direction,
    Limit,
    LogQl,
    OrderedTimes,
    Step,
    parse_seconds_or_duration,
    parse_step,
    parse_time,
)
from loki_py.api.http.requests import LokiRequest
from loki_py.api.http.responses import EncodedResponse, encoded_result, json_response
from loki_py.api.query.encode import (
    CATEGORIZE_LABELS,
    STREAMED_ROWS_MIN,
    encode_batches,
)
from loki_py.api.query.legacy import encode_legacy_result, query_with_regexp
from loki_py.api.query.stats import QUERY_RESPONSE, stats_of
from loki_py.api.route import GET_POST, LokiRoute
from loki_py.errors import RequestRejected, ValidationFailed
from loki_py.logql.exec.entry_ids import Page, parse_entry_id
from loki_py.logql.parser import parse_syntax
from loki_py.logql.printer import pretty
from loki_py.model.batch import total_bytes_of
from loki_py.model.results import Streams
from loki_py.querier.blocking import parse_tags
from loki_py.querier.requests import InstantRequest, QueryResponse, RangeRequest

router = APIRouter(route_class=LokiRoute)

_FLAGS_HEADER = "x-loki-response-encoding-flags"
_TAGS_HEADER = "x-query-tags"
_PARQUET_TYPE = "application/vnd.apache.parquet"

Explain = Annotated[
    bool, Query(description="Also return the physical plan, as `stats.plan`.")
]


async def range_request(
    request: LokiRequest,
    times: OrderedTimes,
    query: LogQl = "",
    limit: Limit = LIMIT_DEFAULT,
    direction: Direction = "backward",
    step: Step = "",
    interval: Annotated[
        str,
        Query(
            description="Only for log queries: returned entries of a stream are at"
            " least this far apart."
        ),
    ] = "",
    *,
    explain: Explain = False,
) -> RangeRequest:
    """Return the parameters of a range query."""
    step_ns = parse_step(step, times.end_ns - times.start_ns)
    interval_ns = parse_seconds_or_duration(interval) if interval else 0
    if interval_ns < 0:
        raise ValidationFailed("interval must be >= 0")
    return RangeRequest(
        query=query,
        start_ns=times.start_ns,
        end_ns=times.end_ns,
        step_ns=step_ns,
        interval_ns=interval_ns,
        limit=limit,
        newest_first=direction == "backward",
        categorized=wants_categories(request),
        tags=tags_of(request),
        afresh="no-cache" in request.headers.get("cache-control", ""),
        explain=explain,
    )


RangeParams = Annotated[RangeRequest, Depends(range_request)]


def check_accepted(request: LokiRequest) -> None:
    """Refuse requests for Parquet."""
    if _PARQUET_TYPE in request.headers.get("accept", ""):
        raise ValidationFailed(
            "support for Parquet encoded responses is disabled."
            " Enable with -frontend.support-parquet-encoding=true"
        )


@router.api_route(
    "/loki/api/v1/query_range",
    methods=GET_POST,
    responses=QUERY_RESPONSE,
)
async def query_range(
    request: LokiRequest,
    tenant: Tenants,
    queries: Queries,
    params: RangeParams,
    ids: Annotated[
        Literal["", "next", "all"],
        Query(
            description="Only for log queries: return `next`, the id after which the"
            " next page begins; with `all`, also the `ids` of all entries."
        ),
    ] = "",
    after: Annotated[
        str, Query(description="The id of the entry after which the result begins.")
    ] = "",
    at: Annotated[
        str, Query(description="The id of the entry with which the result begins.")
    ] = "",
) -> EncodedResponse:
    """Lines, or the points of a metric query, in a time range."""
    check_accepted(request)
    if at and after:
        raise ValidationFailed("at and after cannot be combined")
    if ids or at or after:
        edge = parse_entry_id(at or after) if at or after else None
        page = Page(params.limit, edge, includes_edge=bool(at), names_all=ids == "all")
        params = replace(params, page=page)
    return await _response_of(request, await queries.query_range(tenant, params))


@router.api_route(
    "/loki/api/v1/query",
    methods=GET_POST,
    responses=QUERY_RESPONSE,
)
async def query_once(
    request: LokiRequest,
    tenant: Tenants,
    queries: Queries,
    query: LogQl = "",
    limit: Limit = LIMIT_DEFAULT,
    time: Annotated[
        str, Query(description="The time of evaluation. Default: now.")
    ] = "",
    direction: Direction = "backward",
    *,
    explain: Explain = False,
) -> EncodedResponse:
    """The value of a metric query at one time."""
    check_accepted(request)
    params = InstantRequest(
        query=query,
        limit=limit,
        time_ns=parse_time(time, default_ns=request.now_ns()),
        newest_first=direction == "backward",
        tags=tags_of(request),
        explain=explain,
    )
    request.note_times(params.time_ns, params.time_ns)
    return await _response_of(request, await queries.query(tenant, params))


@router.api_route("/api/prom/query", methods=GET_POST)
async def legacy_query(
    tenant: Tenants,
    queries: Queries,
    params: RangeParams,
    regexp: Annotated[
        str,
        Query(
            description="A regular expression that lines must also match, without"
            " quotes."
        ),
    ] = "",
) -> EncodedResponse:
    """Lines in a time range, in the legacy response format."""
    query = query_with_regexp(params.query, regexp)
    params = replace(params, query=query, categorized=False)
    found = await queries.query_range(tenant, params)
    return EncodedResponse(
        encode_legacy_result(found.result.data, stats_of(found.cost), found.warnings)
    )


@router.api_route("/loki/api/v1/format_query", methods=GET_POST)
async def format_query(_tenant: Tenants, query: LogQl = "") -> EncodedResponse:
    """The pretty-printed query."""
    try:
        printed = pretty(parse_syntax(query))
    except RequestRejected as error:
        return json_response({"status": "invalid-query", "error": str(error)}, 400)
    return json_response({"status": "success", "data": printed})


async def _response_of(request: LokiRequest, found: QueryResponse) -> EncodedResponse:
    warnings = tuple(dict.fromkeys((*found.result.warnings, *found.warnings)))
    if not found.cost.rows_returned:
        warnings += await request.context.hints_on_empty(request.scope["headers"])
    stats, data = stats_of(found.cost), found.result.data
    read = found.cost.read
    stats["cache"]["result"] |= {
        "entriesRequested": read.results_asked,
        "entriesFound": read.results_found,
        "entriesStored": read.results_stored,
        "queryLengthServed": read.reused_ns,
    }
    if isinstance(data, Streams) and len(data) > STREAMED_ROWS_MIN:
        return EncodedResponse(
            batches=encode_batches(data, stats, warnings),
            source_bytes=total_bytes_of(data.line),
        )
    return EncodedResponse(await encoded_result(data, stats, warnings))


def wants_categories(request: LokiRequest) -> bool:
    """Return whether the request has the encoding flag `categorize-labels`."""
    flags = request.headers.get(_FLAGS_HEADER, "")
    return CATEGORIZE_LABELS in (flag.strip() for flag in flags.split(","))


def tags_of(request: LokiRequest) -> Mapping[str, str]:
    return parse_tags(request.headers.get(_TAGS_HEADER, ""))
