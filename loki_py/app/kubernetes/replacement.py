"""Choose the next pod to replace among those that form a quorum. Pure."""

from collections.abc import Collection, Sequence
from typing import NamedTuple

READY_S_MIN = 10
"""A pod counts as available once it has been ready for this long."""

UNREADY_S_MIN = 60
"""A pod that has not been ready for this long serves nobody, and may be replaced."""


class Pod(NamedTuple):
    """A pod, and for how long we have seen its readiness unchanged."""

    name: str
    uid: str
    is_outdated: bool
    is_ready: bool
    is_terminating: bool
    unchanged_s: float


def next_to_replace(pods: Sequence[Pod], wanted: Collection[str]) -> Pod | None:
    """Return an outdated pod whose stop leaves no fewer than all but one available.

    A pod that is down anyway goes first, so that an upgrade can repair it.

    Args:
        wanted: the names of the pods that the StatefulSets should have.
    """
    if {pod.name for pod in pods} != {*wanted} or any(p.is_terminating for p in pods):
        return None
    outdated = sorted((pod for pod in pods if pod.is_outdated), reverse=True)
    if all(pod.is_ready and pod.unchanged_s >= READY_S_MIN for pod in pods):
        return next(iter(outdated), None)
    down = (p for p in outdated if not p.is_ready and p.unchanged_s >= UNREADY_S_MIN)
    return next(down, None)
