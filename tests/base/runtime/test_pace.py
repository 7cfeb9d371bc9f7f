"""Steps of unknown speed become few, and stay short enough to stop between."""

from types import SimpleNamespace

import numpy as np
import pytest

from loki_py.base.runtime import pace


@pytest.mark.parametrize("fixed_s", [0, 0.2])
def test_steps_grow_to_their_target_whatever_a_call_costs(monkeypatch, fixed_s):
    times_s, items = [], []
    monkeypatch.setattr(pace, "time", SimpleNamespace(monotonic=lambda: sum(times_s)))

    for rows in pace.Pace(10).slices(np.arange(1, 10_001)):
        items += range(rows.start, rows.stop)
        times_s.append(fixed_s + (rows.stop - rows.start) / 10_000)

    assert items == [*range(10_000)]
    assert len(times_s) < 30
    assert max(times_s) < fixed_s + 2 * pace.STEP_S
