"""Routes that describe the logs: volumes, statistics, detected fields, patterns."""

import asyncio
from dataclasses import asdict, replace
from typing import Annotated, Any, Literal

import msgspec
import numpy as np
from fastapi import APIRouter, Depends, Query
from pydantic import BeforeValidator

from loki_py.analysis.patterns.querier import Pattern
from loki_py.api.dependencies import (
    Index,
    Limits,
    Patterns,
    Tenant,
    Tenants,
    querier_of,
)
from loki_py.api.http.parameters import (
    LIMIT_DEFAULT,
    POSITIVE,
    Limit,
    LineLimit,
    LogQl,
    OrderedTimes,
    Selector,
    Step,
    parse_limit,
    parse_step,
)
from loki_py.api.http.requests import LokiRequest
from loki_py.api.http.responses import (
    EncodedResponse,
    data_response,
    encoded_result,
    json_response,
)
from loki_py.api.query.encode import encode_json, with_warnings
from loki_py.api.query.labels import Name
from loki_py.api.query.stats import stats_of
from loki_py.api.route import GET_POST, LokiRoute
from loki_py.base.time_units import NS_PER_S
from loki_py.errors import ValidationFailed
from loki_py.querier.metadata.detected_fields import DetectedField
from loki_py.querier.metadata.service import FieldsRequest, VolumeRequest
from loki_py.querier.requests import MetadataRequest, QueryCost, matcher_groups

FIELDS_DEFAULT = 1_000
_FINGERPRINT_MAX = (1 << 64) - 1

# The limits that Grafana's Logs Drilldown reads.
DRILLDOWN_LIMITS = (
    "discover_log_levels",
    "discover_service_name",
    "log_level_fields",
    "max_entries_limit_per_query",
    "max_line_size_truncate",
    "max_query_bytes_read",
    "max_query_length",
    "max_query_lookback",
    "max_query_range",
    "max_query_series",
    "otlp_config",
    "query_timeout",
    "retention_period",
    "retention_stream",
    "volume_enabled",
    "volume_max_series",
)

router = APIRouter(prefix="/loki/api/v1", route_class=LokiRoute)


def parse_aggregation(text: str) -> str:
    if text not in {"", "series", "labels"}:
        raise ValidationFailed("invalid aggregation option")
    return text or "series"


Targets = Annotated[
    str,
    Query(
        alias="targetLabels",
        description="Labels by which volumes are added up, separated by commas.",
    ),
]
Aggregation = Annotated[
    Literal["series", "labels"],
    BeforeValidator(parse_aggregation),
    Query(
        alias="aggregateBy",
        description="`series`: by label set; `labels`: by label name.",
    ),
]


async def selected(times: OrderedTimes, query: Selector = "") -> MetadataRequest:
    return MetadataRequest(*times, (query,) if query else ())


async def volume_request(
    times: OrderedTimes,
    query: LogQl = "",
    limit: Limit = LIMIT_DEFAULT,
    targets: Targets = "",
    by: Aggregation = "series",
) -> VolumeRequest:
    names = tuple(filter(None, map(str.strip, targets.split(","))))
    return VolumeRequest(query, *times, limit, names, by == "labels")


async def fields_request(
    times: OrderedTimes,
    query: LogQl = "",
    line_limit: LineLimit = LIMIT_DEFAULT,
    limit: Annotated[
        str,
        POSITIVE,
        Query(description="Largest number of fields or values. Default: 1,000."),
    ] = "",
    field_limit: Annotated[
        str, POSITIVE, Query(description="The same, if `limit` is not given.")
    ] = "",
) -> FieldsRequest:
    """Return the parameters of a request for detected fields."""
    fields_max = parse_limit(limit or field_limit, default=FIELDS_DEFAULT)
    return FieldsRequest(query, *times, line_limit, fields_max)


Selected = Annotated[MetadataRequest, Depends(selected)]
VolumeParams = Annotated[VolumeRequest, Depends(volume_request)]
FieldsParams = Annotated[FieldsRequest, Depends(fields_request)]


@router.api_route("/index/stats", methods=GET_POST)
async def stats(tenant: Tenants, index: Index, params: Selected) -> EncodedResponse:
    """Streams, chunks, entries, and bytes of lines and metadata of a selector."""
    found, warnings = await index.stats(tenant, params)
    return json_response(with_warnings(asdict(found), warnings))


@router.api_route("/index/volume", methods=GET_POST)
async def volume(
    tenant: Tenants, index: Index, params: VolumeParams
) -> EncodedResponse:
    """Bytes by label set or label."""
    found = await index.volume(tenant, params)
    return EncodedResponse(
        await encoded_result(found.result.data, stats_of(found.cost), found.warnings)
    )


@router.api_route("/index/volume_range", methods=GET_POST)
async def volume_range(
    tenant: Tenants, index: Index, params: VolumeParams, step: Step = ""
) -> EncodedResponse:
    """Bytes by label set or label, by step."""
    step_ns = parse_step(step, params.end_ns - params.start_ns)
    return await volume(tenant, index, replace(params, step_ns=step_ns))


@router.api_route("/index/shards", methods=GET_POST)
async def shards(
    tenant: Tenants,
    index: Index,
    params: Selected,
    size: Annotated[
        str,
        Query(
            alias="targetBytesPerShard", description="A size such as `600MB`. Required."
        ),
    ] = "",
) -> EncodedResponse:
    """How a query would be split; always one shard."""
    if not size:
        raise ValidationFailed("targetBytesPerShard must be a positive value")
    found, warnings = await index.stats(tenant, params)
    bounds = {"min": 0, "max": _FINGERPRINT_MAX}
    shard = {"bounds": bounds, "stats": asdict(found)}
    response = {"shards": [shard], "statistics": stats_of(QueryCost())}
    return json_response(with_warnings(response, warnings))


@router.api_route("/detected_labels", methods=GET_POST)
async def detected_labels(
    tenant: Tenants, index: Index, params: Selected
) -> EncodedResponse:
    """Labels that are useful for filtering."""
    found, warnings = await index.detected_labels(tenant, params)
    shown = [{"label": name, "cardinality": found[name]} for name in sorted(found)]
    return json_response(with_warnings({"detectedLabels": shown}, warnings))


@router.api_route("/detected_fields", methods=GET_POST)
async def detected_fields(
    tenant: Tenants, index: Index, params: FieldsParams
) -> EncodedResponse:
    """Fields of a query's newest lines, and their types."""
    found, warnings = await index.detected_fields(tenant, params)
    shown = [_shown_field(name, each) for name, each in found.items()]
    response = {"fields": shown, "limit": params.limit}
    return json_response(with_warnings(response, warnings))


@router.api_route("/detected_field/{name}/values", methods=GET_POST)
async def detected_field_values(
    tenant: Tenants, index: Index, name: Name, params: FieldsParams
) -> EncodedResponse:
    """Values of one field in a query's newest lines."""
    values, warnings = await index.detected_field_values(tenant, name, params)
    response = {"values": list(values), "limit": params.limit}
    return json_response(with_warnings(response, warnings))


@router.api_route("/drilldown-limits", methods=GET_POST)
async def drilldown_limits(
    request: LokiRequest, tenant: Tenant, overrides: Limits
) -> EncodedResponse:
    """The tenant's limits that Logs Drilldown uses."""
    limits = overrides.limits_of(tenant).to_mapping()
    return json_response(
        {
            "limits": {name: limits[name] for name in DRILLDOWN_LIMITS},
            "pattern_ingester_enabled": querier_of(request).patterns is not None,
            "version": request.app.version,
        }
    )


def _shown_field(name: str, each: DetectedField) -> dict[str, Any]:
    shown: dict[str, Any] = {
        "label": name,
        "type": each.kind,
        "cardinality": len(each.values),
        "parsers": each.parsers or None,
    }
    if each.json_path:
        shown["jsonPath"] = list(each.json_path)
    return shown


@router.api_route("/patterns", methods=GET_POST)
async def select_patterns(
    tenant: Tenant,
    patterns: Patterns,
    times: OrderedTimes,
    query: LogQl = "",
    step: Step = "",
) -> EncodedResponse:
    """The patterns of the lines of some streams, with their counts over time."""
    step_ns = parse_step(step, times.end_ns - times.start_ns)
    [matchers] = matcher_groups((query,))
    found = await patterns.select(
        tenant, matchers, start_ns=times.start_ns, end_ns=times.end_ns, step_ns=step_ns
    )
    shown = await asyncio.to_thread(list, map(_pattern_of, found.patterns))
    return data_response(shown, found.missing)


def _pattern_of(found: Pattern) -> dict[str, Any]:
    samples = np.floor_divide(found.samples, (NS_PER_S, 1)).tolist()
    printed = msgspec.Raw(encode_json(samples))  # frees the lists at once
    return {"pattern": found.pattern, "level": found.level, "samples": printed}
