"""The surveys that routes put to all processes; `app/surveys.py` answers them."""

from dataclasses import asdict
from typing import Any, NamedTuple

import msgspec

from loki_py.cluster.status.surveys import Topic
from loki_py.compaction.service import Compactor
from loki_py.model.query_records import QueryGroup, QueryRecord, QueryScope
from loki_py.model.tenant_loads import ProcessLoads

LISTED_MAX = 200
"""How many running queries, and how many groups of finished ones, a list has."""

WORK_S_MAX = 86_400.0
"""How long a flush or a compaction may take."""


class QueryList(msgspec.Struct):
    """The queries of a process; `running` has the oldest of `running_count`."""

    running: list[QueryRecord]
    running_count: int
    costliest: list[QueryGroup]


class Cancellation(NamedTuple):
    """The arguments of `RunningQueries.cancel`."""

    scope: QueryScope
    ids: list[str] | None
    by: str


class LoadsRequest(NamedTuple):
    """The range of counters, and a tenant; None for all."""

    start_ns: int
    end_ns: int
    tenant: str | None


class Compaction(NamedTuple):
    """A manual round; see the routes of the compactor."""

    closed: bool
    upgrades: bool
    is_dry: bool


Lists = dict[str, list[dict[str, Any]]]

QUERIES = Topic("queries", QueryScope, QueryList)
CANCEL = Topic("cancel", Cancellation, list[str])
LOADS = Topic("loads", LoadsRequest, ProcessLoads)
FLUSH = Topic("flush", bool, str, WORK_S_MAX)
COMPACT = Topic("compact", Compaction, Lists, WORK_S_MAX)


async def compacted(compactor: Compactor, asked: Compaction) -> Lists:
    """Run or plan a round; return the response of its route. Raises: Unavailable."""
    options = {"closed": asked.closed, "upgrades": asked.upgrades}
    if not asked.is_dry:
        days = await compactor.run(**options)
        return {"days": [*map(asdict, days)], **problems_of(compactor)}
    planned, failed = await compactor.preview(**options)
    objects = [asdict(each) for each in planned]
    return {
        "objects": objects,
        "days": [*map(asdict, failed)],
        **problems_of(compactor),
    }


def problems_of(compactor: Compactor) -> Lists:
    return {
        "held": [{"reason": reason} for reason in compactor.held()],
        "set_aside": [
            {"tenant": tenant, "day": day, "reason": reason}
            for tenant, day, reason in compactor.set_aside()
        ],
        "losses": [{"id": e.id, "message": e.message} for e in compactor.losses()],
    }
