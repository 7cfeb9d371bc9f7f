"""Routes about the compactor: run it now, see what it does."""

from collections.abc import Mapping, Sequence
from html import escape
from typing import Annotated

from fastapi import APIRouter, Query
from starlette.responses import HTMLResponse, Response

from loki_py.api.answers import Answer, json_answer
from loki_py.api.dependencies import component
from loki_py.api.pages import page_of
from loki_py.api.parameters import switch
from loki_py.api.requests import LokiRequest
from loki_py.api.route import GET_POST, ActionRoute, LokiRoute
from loki_py.compaction.day import TenantDay
from loki_py.compaction.days import Work
from loki_py.compaction.service import Compactor

router = APIRouter(route_class=LokiRoute)
actions = APIRouter(route_class=ActionRoute)


TheCompactor = Annotated[Compactor, component("compactor")]


Closed = Annotated[
    bool,
    switch("closed", default=False),
    Query(description="`true`: also merge days that are not over yet. Default: false."),
]


@actions.api_route("/compactor/run", methods=GET_POST)
async def run(compactor: TheCompactor, *, closed: Closed = False) -> Answer:
    """Do all that is due; answers with what was done, when it is done."""
    done = await compactor.run(closed=closed)
    return json_answer({"days": _shown(done), "set_aside": _aside(compactor)})


@router.get("/compactor", response_class=HTMLResponse)
async def standing(request: LokiRequest, compactor: TheCompactor) -> Response:
    """What is due, running, done and set aside; as JSON where that is accepted."""
    rounds = compactor.rounds
    running = () if rounds.running is None else (rounds.running,)
    shown = {
        "running": [_named(place) for place in running],
        "due": [_named(place) for place in rounds.due],
        "done": _shown(rounds.done),
        "set_aside": _aside(compactor),
    }
    if "application/json" in request.headers.get("accept", ""):
        return json_answer(shown)
    return HTMLResponse(_page(shown))


def _named(place: TenantDay) -> dict[str, object]:
    return {"tenant": place.tenant, "day": place.day}


def _shown(done: Mapping[TenantDay, Work]) -> list[dict[str, object]]:
    return [
        {
            **_named(place),
            "entries": sum(merged.rows for merged in work.merged),
            "duplicates": sum(merged.duplicates for merged in work.merged),
            "removed": sum(merged.removed for merged in work.merged),
            "line_bytes": sum(merged.line_bytes for merged in work.merged),
            "packs_written": sum(merged.packs_written for merged in work.merged),
            "packs_replaced": sum(len(merged.replaced_packs) for merged in work.merged),
            "objects_deleted": work.deleted,
            "problem": work.problem,
        }
        for place, work in done.items()
    ]


def _aside(compactor: Compactor) -> list[dict[str, object]]:
    return [
        {**_named(place), "reason": reason}
        for place, reasons in compactor.aside().items()
        for reason in reasons
    ]


def _page(shown: Mapping[str, Sequence[Mapping[str, object]]]) -> str:
    """Return a table for each of the lists."""
    tables = []
    for name, rows in shown.items():
        heads = "".join(f"<th>{escape(column)}" for column in (rows[0] if rows else ()))
        cells = "".join(
            "<tr>" + "".join(f"<td>{escape(str(value))}" for value in row.values())
            for row in rows
        )
        title = name.replace("_", " ").capitalize()
        body = f"<table><tr>{heads}{cells}</table>" if rows else "<p>nothing</p>"
        tables.append(f"<h2>{title}</h2>{body}")
    return page_of("Compactor", "".join(tables))
