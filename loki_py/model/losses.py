"""Known losses: entries that the store has acknowledged and may no longer have. Pure.

A read that a loss may touch fails, unless it allows a partial response. That lasts
until the entries are back or an operator accepts the loss by its id.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

import msgspec

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.time_units import NS_PER_S
from loki_py.model.object_keys import parts_of_key, prefix_of
from loki_py.model.partial_responses import WARNING_PREFIX

NAMED_MAX = 5
"""How many losses an error or a response's warnings name."""

_MARKERS = "lost/"


class Span(NamedTuple):
    """The timestamps [start_ns, end_ns); the defaults stand for unknown bounds."""

    start_ns: int = -(1 << 63)
    end_ns: int = (1 << 63) - 1

    def overlaps(self, start_ns: int, end_ns: int) -> bool:
        return self.start_ns < end_ns and start_ns < self.end_ns


ANY_TIME = Span()


class Loss(msgspec.Struct, frozen=True):
    """What is lost, as far as that is known.

    Attributes:
        id: the argument of `loki-py accept-loss`; several tenants may share it.
        way_back: how to get the entries back, as an imperative.
        tenant: empty if any tenant may be affected.
        is_of_entries: False for a delete request, without which entries come back.
    """

    id: str
    cause: str
    way_back: str
    tenant: str = ""
    span: Span = ANY_TIME
    is_of_entries: bool = True

    def touches(self, tenant: str, start_ns: int, end_ns: int) -> bool:
        return self.tenant in {"", tenant} and self.span.overlaps(start_ns, end_ns)

    @property
    def message(self) -> str:
        if not self.is_of_entries:
            return (
                f"deleted entries of the tenant {self.tenant} may be back: {self.cause}"
            )
        whose = f" of the tenant {self.tenant}" if self.tenant else ""
        start_ns, end_ns = self.span
        since = "" if start_ns == ANY_TIME.start_ns else f" from {print_time(start_ns)}"
        rounded_up_ns = end_ns + NS_PER_S - 1
        until = (
            "" if end_ns == ANY_TIME.end_ns else f" up to {print_time(rounded_up_ns)}"
        )
        return f"entries{whose}{since}{until} may be missing: {self.cause}"

    @property
    def remedy(self) -> str:
        return f"{self.way_back}; to go on without, run `loki-py accept-loss {self.id}`"

    def __str__(self) -> str:
        return f"{self.message}; {self.remedy}"


def warnings_about(losses: Iterable[Loss]) -> tuple[str, ...]:
    """Return the warnings of a partial response; any other read must fail with them."""
    texts = [f"{WARNING_PREFIX}{each}" for each in losses]
    if (more := len(texts) - NAMED_MAX) > 0:
        texts[NAMED_MAX:] = [f"{WARNING_PREFIX}`loki-py status` has {more} more losses"]
    return tuple(texts)


def losses_of_packs(packs: Mapping[str, Span]) -> list[Loss]:
    """Return one loss for each day of these vanished packs, given by their keys."""
    by_id: dict[str, list[str]] = {}
    for key in sorted(packs):
        by_id.setdefault(loss_id_of(key), []).append(key)
    return [_loss_of(loss_id, keys, packs) for loss_id, keys in by_id.items()]


def loss_id_of(pack_key: str) -> str:
    """Return `<tenant's folder>/<day>`."""
    folder, _, day, _ = pack_key.split("/")
    return f"{folder}/{day}"


def markers_prefix(tenant: str) -> str:
    """Return where the markers of vanished packs are: among the index files.

    Queriers list those anyway, so they learn of a loss without a further request.
    """
    return prefix_of(tenant, "index") + _MARKERS


def marker_of(pack_key: str, span: Span) -> str:
    """Return the key of the empty object that says that a pack has vanished."""
    folder, _, day, name = pack_key.split("/")
    return f"{folder}/index/{_MARKERS}{day}/{span.start_ns}_{span.end_ns}/{name}"


def marked_in(keys: Iterable[str]) -> dict[str, tuple[str, Span]]:
    """Return the pack and the span of each marker among the keys, by its key."""
    found = {}
    for key in keys:
        match key.split("/"):
            case [folder, "index", "lost", day, times, name]:
                pack, bounds = f"{folder}/packs/{day}/{name}", times.split("_")
                are_times = all(b.removeprefix("-").isdecimal() for b in bounds)
                if parts_of_key(pack) and are_times and len(bounds) == len(ANY_TIME):
                    found[key] = pack, Span(*map(int, bounds))
    return found


def _loss_of(loss_id: str, keys: list[str], packs: Mapping[str, Span]) -> Loss:
    starts_ns, ends_ns = zip(*(packs[key] for key in keys), strict=True)
    first = parts_of_key(keys[0])
    assert first is not None
    what = f"and {len(keys) - 1} more have" if keys[1:] else "has"
    return Loss(
        loss_id,
        f"the pack {keys[0]} {what} vanished",
        "copy it back from a backup, and run `loki-py compact`",
        first.tenant,
        Span(min(starts_ns), max(ends_ns)),
    )
