"""Routes that show a cluster's rings and shut down an ingester."""

from typing import Annotated

from fastapi import APIRouter, Query
from starlette.responses import HTMLResponse, PlainTextResponse, Response

from loki_py.api.admin.ring_pages import ring_html, ring_json
from loki_py.api.dependencies import TheIngester, TheRings, TheStatus
from loki_py.api.http.parameters import switch
from loki_py.api.http.requests import LokiRequest
from loki_py.api.http.responses import EncodedResponse
from loki_py.api.route import GET_POST, ActionRoute, LokiRoute
from loki_py.errors import ValidationFailed

router = APIRouter(route_class=LokiRoute)
actions = APIRouter(route_class=ActionRoute)


InstanceToForget = Annotated[
    str, Query(alias="forget", description="The instance to remove, in a POST.")
]
LossToAccept = Annotated[
    str,
    Query(
        alias="accept", description="A possible loss to accept, or `store`, in a POST."
    ),
]


def _show_ring(name: str, path: str) -> None:
    """Add a ring's route: GET shows the ring as HTML or JSON, POST runs an action."""

    async def shown(
        request: LokiRequest,
        rings: TheRings,
        service: TheStatus,
        instance_id: InstanceToForget = "",
        loss_id: LossToAccept = "",
    ) -> Response:
        view = rings.views[name]
        if request.method == "POST":
            if loss_id:
                await rings.cluster.accept(loss_id)
            elif instance_id in view.shown.instances:
                await view.forget(instance_id)
            else:
                raise ValidationFailed(f"no instance {instance_id!r} in the ring")
            headers = {"location": request.scope["path"]}
            return Response(status_code=302, headers=headers)
        status = await service.overview()
        ring = view.shown
        age_ns, now_ns = rings.heartbeat_ns_max, request.now_ns()
        if "application/json" in request.headers.get("accept", ""):
            return EncodedResponse(
                ring_json(ring, status, heartbeat_ns_max=age_ns, now_ns=now_ns)
            )
        title = f"{name.capitalize()} ring"
        return HTMLResponse(
            ring_html(ring, status, title=title, heartbeat_ns_max=age_ns, now_ns=now_ns)
        )

    router.add_api_route(
        path,
        shown,
        methods=GET_POST,
        response_class=HTMLResponse,
        name=f"{name}s",
        description=f"The {name}s and the cluster's problems. A POST with `forget` "
        "removes one; with `accept` it ends the warning about a possible loss, or "
        "makes this process's object store the cluster's.",
    )


_show_ring("ingester", "/ring")
for _name in ("distributor", "compactor", "ruler"):
    _show_ring(_name, f"/{_name}/ring")


Flush = Annotated[
    bool,
    switch("flush", default=True),
    Query(description="Flush everything first. Default: true."),
]
Terminate = Annotated[
    bool,
    switch("terminate", default=True),
    Query(description="Exit afterwards. Default: true."),
]


@actions.api_route("/ingester/shutdown", methods=GET_POST, status_code=204)
async def shut_down(
    service: TheIngester, *, flush: Flush = True, terminate: Terminate = True
) -> Response:
    """Stop accepting pushes, flush everything, leave the ring."""
    await service.shut_down(flush=flush, terminate=terminate)
    return Response(status_code=204)


@actions.api_route("/ingester/prepare_shutdown", methods=[*GET_POST, "DELETE"])
async def prepare(request: LokiRequest, service: TheIngester) -> Response:
    """Whether the ingester will leave the ring permanently at its next stop."""
    if request.method != "GET":
        service.prepare(wanted=request.method == "POST")
        return Response(status_code=204)
    return PlainTextResponse("set" if service.is_prepared else "unset")
