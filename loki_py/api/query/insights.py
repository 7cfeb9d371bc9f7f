"""Routes that analyse a log query: its top values, patterns, changes and traces."""

from dataclasses import replace
from functools import partial
from typing import Annotated, Any

from fastapi import APIRouter, Depends, Query
from pydantic import BeforeValidator

from loki_py.analysis.insights.changes import changes_of
from loki_py.analysis.insights.fields import top_values
from loki_py.analysis.insights.sample import Sample
from loki_py.analysis.insights.service import SampleRequest
from loki_py.analysis.insights.traces import trace_id_of
from loki_py.api.dependencies import Insights, Tenants
from loki_py.api.http.parameters import (
    INT64_MIN,
    POSITIVE,
    OrderedTimes,
    parse_integer,
    parse_time,
)
from loki_py.api.http.requests import LokiRequest
from loki_py.api.http.responses import EncodedResponse, data_response
from loki_py.api.query.encode import CATEGORIZE_LABELS
from loki_py.api.route import GET_POST, LokiRoute
from loki_py.errors import ValidationFailed
from loki_py.querier.blocking import parse_tags

SAMPLE_MIN, SAMPLE_DEFAULT, SAMPLE_MAX = 100, 5_000, 20_000
LIMIT_MAX = 1_000
TRACE_LINES_MAX = 5_000

router = APIRouter(prefix="/loki/api/v1/insights", route_class=LokiRoute)


def _between(name: str, least: int, most: int) -> BeforeValidator:
    def parse(text: str) -> int:
        number = parse_integer(text)
        if not least <= number <= most:
            raise ValidationFailed(f"{name} is {number}; expected {least} to {most}")
        return number

    return BeforeValidator(parse)


def _limit(what: str, default: int) -> Any:
    return Query(
        description=f"Largest number of {what}, up to 1,000. Default: {default}."
    )


_LIMIT = _between("limit", 1, LIMIT_MAX)


async def sample_request(
    request: LokiRequest,
    times: OrderedTimes,
    query: Annotated[str, Query(description="A log query. Required.")] = "",
    sample: Annotated[
        int,
        _between("sample", SAMPLE_MIN, SAMPLE_MAX),
        Query(description="Lines in the sample, 100 to 20,000. Default: 5,000."),
    ] = SAMPLE_DEFAULT,
) -> SampleRequest:
    tags = parse_tags(request.headers.get("x-query-tags", ""))
    return SampleRequest(query, *times, sample, tags)


Sampled = Annotated[SampleRequest, Depends(sample_request)]


@router.api_route("/fields", methods=GET_POST)
async def top_fields(
    tenant: Tenants,
    insights: Insights,
    request: Sampled,
    *,
    limit: Annotated[int, _LIMIT, POSITIVE, _limit("values of a field", 10)] = 10,
    field_limit: Annotated[
        int, _between("field_limit", 1, LIMIT_MAX), POSITIVE, _limit("fields", 100)
    ] = 100,
    field: Annotated[str, Query(description="Return only this field.")] = "",
) -> EncodedResponse:
    """Fields of a log query, with their top values and percentiles."""
    analysis = partial(top_values, name=field, fields_max=field_limit, values_max=limit)
    found = await insights.compute(tenant, analysis, request)
    data = {**_sizes_of(*found.samples), "fields": found.items}
    return data_response(data, found.warnings)


@router.api_route("/patterns", methods=GET_POST)
async def sampled_patterns(
    tenant: Tenants,
    insights: Insights,
    request: Sampled,
    limit: Annotated[int, _LIMIT, POSITIVE, _limit("patterns", 50)] = 50,
) -> EncodedResponse:
    """The most frequent patterns of a log query."""
    return data_response(*await insights.patterns(tenant, request, patterns_max=limit))


@router.api_route("/changes", methods=GET_POST)
async def changes(
    tenant: Tenants,
    insights: Insights,
    request: Sampled,
    *,
    baseline_start: Annotated[
        str,
        Query(
            description="Start of the time to compare with. Default: four times the"
            " range's length before `baseline_end`."
        ),
    ] = "",
    baseline_end: Annotated[
        str, Query(description="End of the baseline, exclusive. Default: `start`.")
    ] = "",
    limit: Annotated[int, _LIMIT, POSITIVE, _limit("changes", 20)] = 20,
) -> EncodedResponse:
    """New errors, stops, jumps in numbers and other changes from the time before."""
    end_ns = parse_time(baseline_end, default_ns=request.start_ns)
    length_ns = insights.baseline_ns(tenant, request.end_ns - request.start_ns)
    start_ns = parse_time(baseline_start, default_ns=max(end_ns - length_ns, INT64_MIN))
    if start_ns >= end_ns:
        raise ValidationFailed("baseline_start must be before baseline_end")
    request = replace(request, counts_errors=True)
    before = replace(request, start_ns=start_ns, end_ns=end_ns)
    analysis = partial(changes_of, changes_max=limit, now_ns=insights.clock.now_ns())
    found = await insights.compute(tenant, analysis, request, before)
    selection, baseline = (
        {"start": str(each.start_ns), "end": str(each.end_ns), **_sizes_of(each)}
        for each in found.samples
    )
    data = {
        "sampled": any(each.is_sampled for each in found.samples),
        "selection": selection,
        "baseline": baseline,
        "changes": [each for each in found.items if each["significant"]],
        "weaker": [each for each in found.items if not each["significant"]],
    }
    return data_response(data, found.warnings)


@router.api_route("/trace", methods=GET_POST)
async def trace(
    tenant: Tenants,
    insights: Insights,
    request: Sampled,
    *,
    id: Annotated[str, Query(description="A trace or request id. Required.")] = "",  # noqa: A002
    limit: Annotated[
        int,
        _between("limit", 1, TRACE_LINES_MAX),
        POSITIVE,
        Query(description="Largest number of lines, up to 5,000. Default: 1,000."),
    ] = 1_000,
) -> EncodedResponse:
    """The lines of a log query that have an id in their text, metadata or labels."""
    lines, warnings = await insights.trace(
        tenant, request, trace_id_of(id), lines_max=limit
    )
    result = [
        {
            "stream": dict(labels),
            "values": [[str(time_ns), line, {"structuredMetadata": dict(metadata)}]],
        }
        for time_ns, labels, line, metadata, _ in lines
    ]
    data = {"resultType": "streams", "encodingFlags": [CATEGORIZE_LABELS]}
    return data_response(
        {**data, "result": result, "ids": [each.id for each in lines]}, warnings
    )


def _sizes_of(sample: Sample) -> dict[str, Any]:
    return {
        "lines": round(sample.total),
        "sampleLines": len(sample.lines),
        "sampled": sample.is_sampled,
    }
