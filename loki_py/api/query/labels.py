"""Routes that list label names, label values and the label sets of streams."""

from collections.abc import Sequence
from typing import Annotated

from fastapi import APIRouter, Path, Query

from loki_py.api.dependencies import Queries, Tenants
from loki_py.api.http.parameters import AnyTimes, Selector
from loki_py.api.http.responses import EncodedResponse, encoded
from loki_py.api.query.encode import encode_names, encode_series
from loki_py.api.route import GET_POST, LokiRoute
from loki_py.errors import ValidationFailed
from loki_py.querier.requests import MetadataRequest

SELECTORS_MAX = 200
"""The maximum number of selectors in a series request; each costs a look-up."""

router = APIRouter(route_class=LokiRoute)

Name = Annotated[str, Path(json_schema_extra={"pattern": "^[a-zA-Z0-9_]+$"})]
_SELECTOR = "A selector; may be repeated."


@router.api_route("/loki/api/v1/labels", methods=GET_POST)
@router.api_route("/loki/api/v1/label", methods=GET_POST)
@router.api_route("/api/prom/label", methods=GET_POST)
async def labels(
    tenant: Tenants, queries: Queries, times: AnyTimes, query: Selector = ""
) -> EncodedResponse:
    """Names of labels."""
    return await _names(*await queries.labels(tenant, _request_of(times, query)))


@router.api_route("/loki/api/v1/label/{name}/values", methods=GET_POST)
@router.api_route("/api/prom/label/{name}/values", methods=GET_POST)
async def label_values(
    tenant: Tenants, queries: Queries, name: Name, times: AnyTimes, query: Selector = ""
) -> EncodedResponse:
    """Values of one label."""
    return await _names(
        *await queries.label_values(tenant, name, _request_of(times, query))
    )


@router.api_route("/loki/api/v1/series", methods=GET_POST)
@router.api_route("/api/prom/series", methods=GET_POST)
async def series(
    tenant: Tenants,
    queries: Queries,
    times: AnyTimes,
    match: Annotated[Sequence[str], Query(description=_SELECTOR)] = (),
    match_: Annotated[
        Sequence[str], Query(alias="match[]", description=_SELECTOR)
    ] = (),
) -> EncodedResponse:
    """Label sets of streams."""
    selectors = (*match, *match_)
    if len(selectors) > SELECTORS_MAX:
        raise ValidationFailed(f"{len(selectors)} selectors; limit is {SELECTORS_MAX}")
    params = MetadataRequest(*times, tuple(dict.fromkeys(selectors)))
    found, warnings = await queries.series(tenant, params)
    return EncodedResponse(
        await encoded(lambda: encode_series(found, warnings), values_count=len(found))
    )


def _request_of(times: AnyTimes, query: str) -> MetadataRequest:
    return MetadataRequest(*times, (query,) if query else ())


async def _names(names: Sequence[str], warnings: Sequence[str]) -> EncodedResponse:
    return EncodedResponse(
        await encoded(lambda: encode_names(names, warnings), values_count=len(names))
    )
