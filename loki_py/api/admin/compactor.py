"""Routes that start a compaction and show the compactor's status."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict
from html import escape
from typing import Annotated, Any

from fastapi import APIRouter, Query
from starlette.responses import HTMLResponse, Response

from loki_py.api.dependencies import TheCompactor
from loki_py.api.http.pages import page_of
from loki_py.api.http.parameters import switch
from loki_py.api.http.requests import LokiRequest
from loki_py.api.http.responses import EncodedResponse, json_response
from loki_py.api.route import GET_POST, ActionRoute, LokiRoute
from loki_py.compaction.service import Compactor

router = APIRouter(route_class=LokiRoute)
actions = APIRouter(route_class=ActionRoute)


Closed = Annotated[
    bool,
    switch("closed", default=False),
    Query(description="`true`: also merge days that are not over yet. Default: false."),
]
Upgrade = Annotated[
    bool,
    switch("upgrade", default=False),
    Query(description="`true`: also rewrite packs that lack shapes. Default: false."),
]


@actions.api_route("/compactor/run", methods=GET_POST)
async def run(
    compactor: TheCompactor, *, closed: Closed = False, upgrade: Upgrade = False
) -> EncodedResponse:
    """Run all compaction work that is due, and respond with a report when finished."""
    days = [*map(asdict, await compactor.run(closed=closed, upgrades=upgrade))]
    return json_response({"days": days, **_problems(compactor)})


@actions.api_route("/compactor/plan", methods=GET_POST)
async def plan(
    compactor: TheCompactor, *, closed: Closed = False, upgrade: Upgrade = False
) -> EncodedResponse:
    """List the objects that a run would remove, and why; nothing is changed."""
    planned, failed = await compactor.preview(closed=closed, upgrades=upgrade)
    objects, days = [asdict(each) for each in planned], [asdict(w) for w in failed]
    return json_response({"objects": objects, "days": days, **_problems(compactor)})


@actions.api_route("/compactor/confirm", methods=["POST"], status_code=204)
async def confirm(compactor: TheCompactor) -> Response:
    """Confirm the current clock and retention, so that suspended deletion resumes."""
    await compactor.confirm()
    return Response(status_code=204)


@router.get("/compactor", response_class=HTMLResponse)
async def standing(request: LokiRequest, compactor: TheCompactor) -> Response:
    """Due, running, finished, suspended and quarantined work, as HTML or JSON."""
    progress = compactor.progress
    running = sorted(compactor.tools.lanes.running)
    due = sorted(progress.unfinished.difference(running))
    shown: dict[str, list[dict[str, Any]]] = {
        "running": [{"tenant": tenant, "day": ""} for tenant in running],
        "due": [{"tenant": tenant, "day": ""} for tenant in due],
        "done": [asdict(work) for work in progress.done],
        **_problems(compactor),
    }
    if (backend := request.backends.compactor) and backend.sinks:
        shown["clickhouse"] = [row for sink in backend.sinks for row in sink.status()]
    if "application/json" in request.headers.get("accept", ""):
        return json_response(shown)
    return HTMLResponse(_page(shown))


def _problems(compactor: Compactor) -> dict[str, list[dict[str, Any]]]:
    return {
        "held": [{"reason": reason} for reason in compactor.held()],
        "set_aside": [
            {"tenant": tenant, "day": day, "reason": reason}
            for tenant, day, reason in compactor.set_aside()
        ],
    }


def _page(shown: Mapping[str, Sequence[Mapping[str, object]]]) -> str:
    """Return the status page, with an HTML table for each list in `shown`."""
    tables = []
    for name, rows in shown.items():
        header_cells = "".join(
            f"<th>{escape(column)}" for column in (rows[0] if rows else ())
        )
        cells = "".join(
            "<tr>" + "".join(f"<td>{escape(str(value))}" for value in row.values())
            for row in rows
        )
        title = name.replace("_", " ").capitalize()
        body = f"<table><tr>{header_cells}{cells}</table>" if rows else "<p>nothing</p>"
        tables.append(f"<h2>{title}</h2>{body}")
    return page_of("Compactor", "".join(tables))
