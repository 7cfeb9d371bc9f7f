"""Routes for delete requests; error messages and validation order match Loki's."""

import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Annotated

from fastapi import APIRouter, Depends, Query
from starlette.responses import Response

from loki_py.api.dependencies import DeleteRequests, Tenant
from loki_py.api.http.parameters import LogQl, parse_time
from loki_py.api.http.requests import LokiRequest, parameters_of
from loki_py.api.query.encode import encode_json
from loki_py.api.route import LokiRoute
from loki_py.base.time_units import NS_PER_MS, NS_PER_S
from loki_py.config.units import parse_duration_ns
from loki_py.deletion.requests import ListedRequest, deleting_query, has_filter
from loki_py.errors import RequestRejected, ValidationFailed
from loki_py.logql.literals import print_go_duration

_SECONDS = re.compile(r"[0-9]{10}")
_INTERVAL = re.compile(r"(?:(\d{1,9})h)?(?:(\d{1,9})m)?(?:(\d{1,9})s)?", re.ASCII)
_ID_HEADER = "X-Delete-Request-ID"


async def url_only(request: LokiRequest) -> None:
    """Use only the parameters in the URL, and ignore a form body."""
    request.parameters = parameters_of(request.url.query)


router = APIRouter(route_class=LokiRoute, dependencies=[Depends(url_only)])

Start = Annotated[
    str,
    Query(
        description="Unix seconds (ten digits) or RFC 3339, inclusive. Required by"
        " POST; GET lists requests that overlap a range."
    ),
]
End = Annotated[str, Query(description="The same, inclusive. Default: now.")]
MaxInterval = Annotated[str, Query(description="Validated as in Loki, but ignored.")]
RequestId = Annotated[str, Query(description="The whole id of the request to cancel.")]
Force = Annotated[
    str,
    Query(
        description="`true` cancels it although "
        "`compactor.delete_request_cancel_period` is over, or it is processed."
    ),
]


# This route is registered first so that HEAD requests reach it; HEAD must never delete.
@router.get("/loki/api/v1/delete")
async def listed(
    tenant: Tenant, deletions: DeleteRequests, start: Start = "", end: End = ""
) -> Response:
    """List the delete requests that are not cancelled, oldest first."""
    with http_errors():
        found = await deletions.list(tenant)
        if start and end:
            start_ns, end_ns = _time_of(start, "start"), _time_of(end, "end")
            found = [
                each
                for each in found
                if each.request.start_ns <= end_ns and start_ns < each.request.end_ns
            ]
    body = encode_json([_shown(each) for each in found]) + b"\n"
    return Response(body, media_type="application/json")


@router.api_route("/loki/api/v1/delete", methods=["POST"])
@router.api_route("/loki/api/v1/delete", methods=["PUT"], include_in_schema=False)
async def create(
    request: LokiRequest,
    tenant: Tenant,
    deletions: DeleteRequests,
    query: LogQl = "",
    start: Start = "",
    end: End = "",
    max_interval: MaxInterval = "",
) -> Response:
    """Delete the entries that a log query matches; a header returns the request id."""
    with http_errors():
        parsed = deleting_query(query)
        start_ns, end_ns = _times_of(start, end, now_ns=request.now_ns())
        if max_interval and has_filter(parsed):
            longest_ns = deletions.interval_ns_max
            _check_interval(max_interval, end_ns - start_ns, longest_ns)
        created = await deletions.create(
            tenant, query, start_ns=start_ns, end_ns=end_ns + 1
        )
    return Response(status_code=204, headers={_ID_HEADER: created.id})


@router.api_route("/loki/api/v1/delete", methods=["DELETE"])
async def cancel(
    tenant: Tenant,
    deletions: DeleteRequests,
    request_id: RequestId = "",
    force: Force = "",
) -> Response:
    """Cancel a delete request."""
    with http_errors():
        await deletions.cancel(tenant, request_id, force=force == "true")
    return Response(status_code=204)


@contextmanager
def http_errors() -> Iterator[None]:
    """Append a newline to error messages, as Loki does on these routes."""
    try:
        yield
    except RequestRejected as error:
        raise RequestRejected(f"{error}\n", status=error.status) from error


def _times_of(start: str, end: str, *, now_ns: int) -> tuple[int, int]:
    """Return the start and end of the range to delete, both inclusive."""
    if not start:
        raise ValidationFailed("start time not set")
    start_ns = _time_of(start, "start")
    end_ns = _time_of(end, "end") if end else now_ns
    if end_ns > now_ns:
        raise ValidationFailed("deletes in the future are not allowed")
    if start_ns >= end_ns:
        raise ValidationFailed("start time can't be greater than or equal to end time")
    return start_ns, end_ns


def _time_of(text: str, name: str) -> int:
    if _SECONDS.fullmatch(text):
        return int(text) * NS_PER_S
    if "T" in text:
        with suppress(ValidationFailed):
            return parse_time(text, default_ns=0)
    raise ValidationFailed(
        f"invalid {name} time: require unix seconds or RFC3339 format"
    )


def _check_interval(text: str, length_ns: int, longest_ns: int) -> None:
    """Validate `max_interval` by Loki's rules."""
    interval_ns = parse_duration_ns(text) if _INTERVAL.fullmatch(text) else 0
    if not interval_ns:
        raise ValidationFailed(
            "invalid max_interval: valid time units are 's', 'm', 'h'"
        )
    if interval_ns > longest_ns:
        raise ValidationFailed(
            f"max_interval can't be greater than {print_go_duration(longest_ns)}"
        )
    if interval_ns > length_ns:
        raise ValidationFailed(
            "max_interval can't be greater than the interval to be deleted "
            f"({print_go_duration(length_ns)})"
        )


def _shown(each: ListedRequest) -> dict[str, object]:
    request = each.request
    return {
        "request_id": request.id,
        # logcli cannot list a tenant's requests if one of these has a fraction.
        "start_time": request.start_ns // NS_PER_S,
        "end_time": (request.end_ns - 1) // NS_PER_S,
        "query": request.query,
        "status": each.state.name.lower(),
        "created_at": _seconds(request.created_ns),
        "user_id": "",
    }


def _seconds(time_ns: int) -> float:
    """Return unix seconds with millisecond precision; whole seconds are an int."""
    whole, ms = divmod(time_ns // NS_PER_MS, 1_000)
    return whole + ms / 1_000 if ms else whole
