"""Run the LogQL engine over batches in memory; return plain Python values."""

from itertools import pairwise

import numpy as np

from loki_py.logql.plan import plan_of, run
from loki_py.model.matchers import selects
from loki_py.model.results import Matrix, Scalar, Streams
from loki_py.scan.fragments import BatchFragment


def fragment_source_of(batches):
    """Return the function that finds the fragments of a scan in the batches."""

    def find(scan):
        fragments = []
        for one in batches:
            wanted = np.array([selects(scan.matchers, s) for s in one.streams])
            times = one.timestamp_ns
            inside = (times >= scan.start_ns) & (times < scan.end_ns)
            part = one.filter(wanted[one.stream] & inside)
            if len(part):
                fragments.append(BatchFragment(part))
        if scan.newest_first:
            return sorted(fragments, key=lambda fragment: fragment.max_ns)[::-1]
        return sorted(fragments, key=lambda fragment: fragment.min_ns)

    return find


def engine_result(case, batches):
    """Return the engine's result in the same shape as the naive evaluator's."""
    plan = plan_of(
        case.expr,
        start_ns=case.start_ns,
        end_ns=case.end_ns,
        step_ns=case.step_ns,
        limit=case.limit,
        forward=case.forward,
        interval_ns=case.interval_ns,
        instant=case.instant,
    )
    data = run(plan, fragment_source_of(batches)).data
    match data:
        case Streams():
            lines = data.line.to_pylist()
            times = data.timestamp_ns.tolist()
            return {
                labels: [(times[row], lines[row]) for row in range(*ends)]
                for labels, ends in zip(
                    data.labels, pairwise(data.offsets), strict=True
                )
            }
        case Matrix():
            times = data.timestamp_ns.tolist()
            return {
                labels: {
                    when: float(value)
                    for when, value, is_present in zip(
                        times, data.values[i], data.present[i], strict=True
                    )
                    if is_present
                }
                for i, labels in enumerate(data.labels)
            }
        case Scalar():
            return data.value
        case _:
            return dict(zip(data.labels, data.values.tolist(), strict=True))
