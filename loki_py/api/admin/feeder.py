"""Routes of the feeder: its webhook, its progress and its quarantine."""

from typing import Annotated

from fastapi import APIRouter, Depends, Query
from starlette.responses import Response

from loki_py.api.http.requests import LokiRequest
from loki_py.api.http.responses import EncodedResponse, json_response
from loki_py.api.route import ActionRoute, LokiRoute
from loki_py.errors import RequestRejected
from loki_py.importing.feeder.status import FeederParts


class _EventRoute(ActionRoute):
    accepts_text = True


router = APIRouter(route_class=LokiRoute)
actions = APIRouter(route_class=ActionRoute)
events = APIRouter(route_class=_EventRoute)


async def _configured(request: LokiRequest) -> FeederParts:
    parts = request.backends.feeder
    if parts is None:
        raise RequestRejected("feeder.sources is empty", status=404)
    request.context.check_running()
    return parts


TheFeeder = Annotated[FeederParts, Depends(_configured)]
AddressPrefix = Annotated[
    str, Query(description="Only objects whose address starts with this.")
]


@events.api_route("/feeder/events", methods=["POST"], status_code=204)
async def notify(request: LokiRequest, parts: TheFeeder) -> Response:
    """Import the objects of a notification; responds once their lines are durable."""
    event = await parts.feeder.notify(await request.body())
    if event.validation_code:
        return json_response({"validationResponse": event.validation_code})
    return Response(status_code=204)


@actions.api_route("/feeder/retry", methods=["POST"])
async def retry(parts: TheFeeder, prefix: AddressPrefix = "") -> EncodedResponse:
    """Read quarantined objects again; responds with the outcomes when it is done."""
    outcomes = await parts.feeder.retry(prefix)
    return json_response({each.value: count for each, count in outcomes.items()})


@router.get("/feeder")
async def status(parts: TheFeeder) -> EncodedResponse:
    """The objects that are being read, the last listings, and the quarantine."""
    return json_response(await parts.status())
