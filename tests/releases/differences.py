"""The release that serves as the oracle, and where we differ from it on purpose."""

import os
from typing import NamedTuple

from fakes.releases import RELEASED

ORACLE = os.environ.get("LOKI_PY_ORACLE", RELEASED)


class Correction(NamedTuple):
    """What the oracle does wrong in a step, and the result that we must have."""

    wrong: str
    right: object


CORRECTIONS = {
    "stalled_tails": Correction("a busy tail makes a quiet one lose lines", 16),
    "refresh_with_now": Correction("a refresh repeats the old time", [True, True]),
    "page_one_timestamp": Correction("a request exceeds the store's limit", (0, 5000)),
    "push_nothing": Correction("an unknown key gives 400", 204),
    "equal_values": Correction("the mean is 0.7000000000000001", ["0.7", "0.7"]),
    "empty_regexp": Correction("the panel is blank without a warning", ([], 1)),
}
"""By the name of a step in `mixture`."""

OUTDATED_TESTS: dict[str, str] = {}
"""The oracle's tests that must fail, each with the wrong result that it expects."""
