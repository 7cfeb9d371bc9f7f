"""Three incidents for the mixed workload, each with the cause to be detected."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from bench.workloads.mixed_logs import Incident, Workload

KINDS = ("exception", "pod", "route")
EXCEPTION = "NullPointerException: card is null\n\tat Pay.charge(Pay.java:42)"


@dataclass(frozen=True)
class Scenario:
    """A workload with an incident in the last fifth of its time range.

    `cause` is the value that the insights API should report.
    """

    workload: Workload
    incident: Incident
    cause: str


def scenario_of(kind: str, *, style: str = "nested", **options) -> Scenario:
    """Return a scenario with an incident in the busiest service of one line format.

    Args:
        kind: a new `exception`, one `pod` that fails with the usual errors, or one
            `route` that is slow and does not fail.
        options: passed to `Workload`.
    """
    calm = Workload(**options)
    service = calm.services_of(style)[0].name
    start_ns = calm.end_ns - (calm.end_ns - calm.start_ns) // 5
    during = partial(Incident, service, start_ns, calm.end_ns)
    if kind == "exception":
        cause = "NullPointerException"
        incident = during(EXCEPTION, failing_share=0.2, slowdown=1)
    elif kind == "pod":
        cause = calm.busiest_pod_of(service)
        incident = during("", failing_share=0.6, slowdown=1, pod=cause)
        if sum(each["service_name"] == service for each in calm.streams) == 1:
            cause = service  # its only pod says no more
    else:
        cause = calm.routes[1]
        incident = during(None, failing_share=1, slowdown=30, route=cause)
    return Scenario(Workload(**options, incidents=[incident]), incident, cause)


def rank_of(cause: str, changes: Sequence[Mapping]) -> int | None:
    """Return the 1-based rank of the first change whose value names the cause."""
    places = (n for n, change in enumerate(changes, 1) if cause in change["value"])
    return next(places, None)
