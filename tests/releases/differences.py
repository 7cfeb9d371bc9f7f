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
    "empty_regexp": Correction("the panel is blank, with a warning", (1, 0)),
}
"""By the name of a step in `mixture`."""

OUTDATED_TESTS: dict[str, str] = {}
"""The oracle's tests that must fail, each with the wrong result that it expects."""
