"""Routes that start a compaction and show the compactor's status."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict
from html import escape
from typing import Annotated, Any

from fastapi import APIRouter, Query
from starlette.responses import HTMLResponse, Response

from loki_py.api.dependencies import TheCompactor, compactor_of, status_of
from loki_py.api.http.pages import page_of
from loki_py.api.http.parameters import switch
from loki_py.api.http.requests import LokiRequest
from loki_py.api.http.responses import EncodedResponse, json_response
from loki_py.api.route import GET_POST, ActionRoute, LokiRoute
from loki_py.api.topics import COMPACT, Compaction, compacted, problems_of
from loki_py.errors import Unavailable

router = APIRouter(route_class=LokiRoute)
actions = APIRouter(route_class=ActionRoute)
rounds = APIRouter(route_class=ActionRoute)
"""Every process has these routes, since they can act on the whole cluster."""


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


Everywhere = Annotated[
    bool,
    switch("cluster", default=False),
    Query(description="`true`: at all compactors, not only here. Default: false."),
]


@rounds.api_route("/compactor/run", methods=GET_POST)
async def run(
    request: LokiRequest,
    *,
    closed: Closed = False,
    upgrade: Upgrade = False,
    cluster: Everywhere = False,
) -> EncodedResponse:
    """Run all compaction work that is due, and respond with a report when finished."""
    asked = Compaction(closed, upgrade, is_dry=False)
    return await _report_of(request, asked, is_everywhere=cluster)


@rounds.api_route("/compactor/plan", methods=GET_POST)
async def plan(
    request: LokiRequest,
    *,
    closed: Closed = False,
    upgrade: Upgrade = False,
    cluster: Everywhere = False,
) -> EncodedResponse:
    """List the objects that a run would remove, and why; nothing is changed."""
    asked = Compaction(closed, upgrade, is_dry=True)
    return await _report_of(request, asked, is_everywhere=cluster)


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
        **problems_of(compactor),
    }
    if (backend := request.backends.compactor) and backend.sinks:
        shown["clickhouse"] = [row for sink in backend.sinks for row in sink.status()]
    if "application/json" in request.headers.get("accept", ""):
        return json_response(shown)
    return HTMLResponse(_page(shown))


async def _report_of(
    request: LokiRequest, asked: Compaction, *, is_everywhere: bool
) -> EncodedResponse:
    if not is_everywhere:
        return json_response(await compacted(await compactor_of(request), asked))
    found = await (await status_of(request)).survey(COMPACT, asked)
    # Other compactors have taken over the tenants of a member that is down.
    found = found._replace(silent=[m for m in found.silent if m.presence != "down"])
    warnings = found.warnings("if it is a compactor, its tenants are left out")
    if not found.answers:
        raise Unavailable("; ".join(warnings) or "no compactor runs")
    lists: dict[str, list[Any]] = {"warnings": warnings} if warnings else {}
    for name in found.answers[0]:
        lists[name] = [row for each in found.answers for row in each.get(name, ())]
    lists["held"] = [*{each["reason"]: each for each in lists["held"]}.values()]
    return json_response(lists)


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
