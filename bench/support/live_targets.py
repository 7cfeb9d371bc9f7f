"""Compare the records of `live.py` with the project's targets."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple


class Target(NamedTuple):
    """A performance target for one figure of one benchmark phase.

    Attributes:
        ratio: how the figure is compared with Loki's: "of Loki's", "times as fast as
            Loki". Or "of" a phase, our own figure there; "" for an absolute target.
        must, aim: the required value and the goal. Higher is better if `aim` is above
            `must`.
    """

    phase: str
    figure: str
    ratio: str
    must: float
    aim: float


OF_LOKIS, AS_FAST = "of Loki's", "times as fast as Loki"
OF_MOST, OF_AGENTS = "of most_pushes", "of agents"
PAUSED_PHASES = "agents", "panels", "beside_scans", "merge"
TARGETS = (
    Target("idle", "etcd_mb_per_member_day", "", 5, 0),
    Target("agents", "cores", OF_LOKIS, 1.25, 0.75),
    Target("tails", "cores", OF_LOKIS, 1.5, 1),
    Target("tails", "push_ms", OF_AGENTS, 2, 1.2),
    Target("dashboards", "cores", OF_LOKIS, 0.75, 0.4),
    Target("dashboards", "panel_ms", OF_LOKIS, 1, 0.3),
    Target("dashboards", "push_ms", OF_AGENTS, 2, 1.2),
    Target("agents", "push_ms", "", 10, 5),
    Target("agents", "cpu_ms_per_push", OF_LOKIS, 0.8, 0.5),
    Target("agents", "push_p99_ms", OF_LOKIS, 3, 1.5),
    *(Target(each, "pause_ms", "", 20, 5) for each in PAUSED_PHASES),
    Target("most_pushes", "pushes_per_s", OF_LOKIS, 1.3, 2),
    Target("most_pushes", "event_loop_share", "", 0.5, 0.25),
    Target("most_pushes", "busiest_ingester", "", 1.5, 1.2),
    Target("overload", "pushes_per_s", OF_MOST, 1, 2),
    Target("panels", "panel_ms", AS_FAST, 3, 10),
    Target("most_panels", "panels_per_s", OF_LOKIS, 3, 10),
    Target("most_panels", "cpu_ms_per_panel", OF_LOKIS, 1, 0.3),
    Target("half_load", "push_p99_ms", "", 50, 0),
    Target("half_load", "memory_mib", "", 500e6 / 2**20, 0),
)
MUST_IN_A_RING = {
    ("agents", "cpu_ms_per_push"): 1,
    ("tails", "cores"): 2,
    ("dashboards", "panel_ms"): 0.5,
    ("most_pushes", "pushes_per_s"): 1.1,
}


def targets_of(records: Sequence[dict]) -> Iterator[dict]:
    """Yield a record for each target that was measured."""
    found = {(record["store"], record["measured"]): record for record in records}
    for phase, figure, ratio, must, aim in TARGETS:
        is_own = ratio in {OF_MOST, OF_AGENTS}
        compared = ("this", ratio.removeprefix("of ")) if is_own else ("loki", phase)
        ours, other = found.get(("this", phase), {}), found.get(compared, {})
        if figure not in ours or (ratio and not other.get(figure)):
            continue
        if figure == "event_loop_share" and ours["members"] > 1:
            continue
        if ours["members"] > 1:
            must = MUST_IN_A_RING.get((phase, figure), must)  # noqa: PLW2901
        value = ours[figure] / other[figure] if ratio else ours[figure]
        value = 1 / value if ratio == AS_FAST else value
        yield {
            "measured": "target",
            "name": f"{phase}: {figure} {ratio}".strip(),
            "value": round(value, 2),
            "must": round(must, 2),
            "is_met": value >= must if aim > must else value <= must,
        }
