"""No stream's retention falls from days to less than a day before that is confirmed."""

import pytest

from loki_py.config.limits import Limits
from loki_py.deletion.retention import retention_of, until_confirmed


def retention(period, **by_app):
    streams = [
        {"selector": f'{{app="{app}"}}', "period": own} for app, own in by_app.items()
    ]
    return retention_of(
        Limits.from_mapping({"retention_period": period, "retention_stream": streams})
    )


@pytest.mark.parametrize(
    ("accepted", "new", "in_force"),
    [
        (retention("90d"), retention("90m"), retention("90d")),
        (retention("0s"), retention("23h"), retention("0s")),
        (retention("90d"), retention("24h"), retention("24h")),
        (retention("6h"), retention("1h"), retention("1h")),
        (retention("6h"), retention("0s"), retention("0s")),
        (retention("9d", a="3d"), retention("9m", a="2d"), retention("9d", a="2d")),
        (retention("1h", a="9d"), retention("1h"), retention("1h", a="9d")),
        (retention("1h", a="9d"), retention("2d"), retention("2d")),
    ],
)
def test_only_a_fall_below_a_day_waits(accepted, new, in_force):
    assert until_confirmed(new, accepted) == in_force
