"""Render the members of a ring as HTML or JSON.

The JSON has the fields that Loki returns for `Accept: application/json`, and some
additional fields. Pure.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from html import escape
from operator import itemgetter
from typing import Any, Protocol

import msgspec

from loki_py.api.http.pages import page_of
from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.time_units import NS_PER_MS
from loki_py.cluster.status.overview import Overview
from loki_py.cluster.status.ring_status import ClusterStatus
from loki_py.config.units import print_duration
from loki_py.errors import ValidationFailed
from loki_py.ring.desc import InstanceState, RingDesc
from loki_py.ring.tokens import shares_of

UNHEALTHY = "UNHEALTHY"
_FORGET = (
    "<p><b>Forget</b> removes an instance that is permanently gone and has lost its"
    " disk. The other ingesters then flush, and queries no longer wait for it. A"
    " running instance registers again.</p>"
)
_BUTTON = '<form method=post><button name={} value="{}">{}</button></form>'


class RingView(Protocol):
    @property
    def shown(self) -> RingDesc: ...

    async def forget(self, instance_id: str) -> None: ...


class ClusterView(Protocol):
    def status(self) -> ClusterStatus: ...

    async def accept(self, loss_id: str) -> None: ...


class NoCluster:
    """The `ClusterView` of a process that runs alone, outside any cluster."""

    def status(self) -> ClusterStatus:
        return ClusterStatus()

    async def accept(self, loss_id: str) -> None:
        raise ValidationFailed(f"no possible loss {loss_id!r} in the ring")


@dataclass(frozen=True, slots=True)
class Rings:
    """The rings that this process sees.

    Attributes:
        views: maps a component's name to the view of its ring.
        heartbeat_ns_max: the heartbeat age at which an instance is unhealthy.
    """

    views: Mapping[str, RingView]
    heartbeat_ns_max: int
    cluster: ClusterView = field(default_factory=NoCluster)


def _members_of(ring: RingDesc, heartbeat_ns_max: int) -> Iterator[dict[str, Any]]:
    """Yield a row for each instance, sorted by id.

    `ownership` is the fraction of streams for which the instance is the first owner.
    """
    shares = shares_of({n: i.tokens for n, i in ring.instances.items()})
    for name, instance in sorted(ring.instances.items()):
        healthy = ring.is_healthy(name, heartbeat_ns_max=heartbeat_ns_max)
        yield {
            "id": name,
            "state": instance.state.value if healthy else UNHEALTHY,
            "address": instance.address,
            "timestamp": print_time(instance.heartbeat_ns),
            "registered_timestamp": print_time(instance.registered_ns),
            "zone": instance.zone,
            "tokens": instance.tokens,
            "heartbeat_age_ms": (ring.as_of_ns - instance.seen_ns) // NS_PER_MS,
            "ownership": round(shares[name], 6),
            "disk": instance.disk_id,
            "version": instance.release,
        }


def ring_json(
    ring: RingDesc, status: Overview, *, heartbeat_ns_max: int, now_ns: int
) -> bytes:
    return msgspec.json.encode(
        {
            "shards": list(_members_of(ring, heartbeat_ns_max)),
            "now": print_time(now_ns),
            "problems": [*map(str, status.problems)],
            "cluster": status.cluster,
        }
    )


_COLUMNS: Mapping[str, Callable[[dict[str, Any]], str]] = {
    "Instance": itemgetter("id"),
    "Zone": itemgetter("zone"),
    "State": itemgetter("state"),
    "Address": itemgetter("address"),
    "Version": itemgetter("version"),
    "Registered": itemgetter("registered_timestamp"),
    "Heartbeat age": lambda each: print_duration(each["heartbeat_age_ms"] * NS_PER_MS),
    "Tokens": lambda each: str(len(each["tokens"])),
    "Share": lambda each: f"{each['ownership']:.2%}",
}


def ring_html(
    ring: RingDesc,
    status: Overview,
    *,
    title: str,
    heartbeat_ns_max: int,
    now_ns: int,
) -> str:
    """Return the HTML status page of a ring.

    Its buttons post to the page's own URL: `forget` removes an instance from the ring,
    and `accept` acknowledges a data loss. ACTIVE instances have no `forget` button,
    because they would register again.
    """
    members = list(_members_of(ring, heartbeat_ns_max))
    count = f"{len(members)} instance{'' if len(members) == 1 else 's'}"
    header_cells = "".join(f"<th>{column}</th>" for column in (*_COLUMNS, ""))
    rows = "".join(_row_of(member) for member in members)
    problems = "".join(
        f"<p><b>{escape(each.message)}</b> {escape(each.remedy)}</p>"
        for each in status.problems
    )
    problems += "".join(
        _BUTTON.format("accept", escape(each.id), f"Accept the loss {escape(each.id)}")
        for each in status.cluster.losses
    )
    return page_of(
        title,
        f"<p>{count} at {print_time(now_ns)}</p>{problems}"
        f"<table><thead><tr>{header_cells}</tr></thead><tbody>{rows}</tbody></table>"
        f"{_FORGET if 'name=forget' in rows else ''}",
    )


def _row_of(member: dict[str, Any]) -> str:
    cells = "".join(f"<td>{escape(cell(member))}</td>" for cell in _COLUMNS.values())
    is_active = member["state"] == InstanceState.ACTIVE.value
    button = (
        "" if is_active else _BUTTON.format("forget", escape(member["id"]), "Forget")
    )
    return f"<tr class={member['state']}>{cells}<td>{button}</td></tr>"
