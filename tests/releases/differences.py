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

RENAMED = {
    r"api\.auth\.claims": "api.auth.jwt_claims",
    r"loki_py\.api\.server": "loki_py.api.server.application",
    r"(?<=import route), server": "; import loki_py.api.server.application as server",
    r"loki_py\.ring\.status": "loki_py.cluster.status.ring_status",
    r"loki_py\.wire\.push\b": "loki_py.wire.push.decoder",
    r"loki_py\.wire\.(push|otlp|syslog)_": r"loki_py.wire.\1.",
    r"loki_py\.app import websockets": "loki_py.api.server import websockets",
    r"\bArrivals\b": "NewEntries",
    r"bodies\._worker": "bodies._process",
    r".* import undivided": "",
    r"undivided\(self\)": "self",
    r"def push\(self, group\)": "def push(self, group, _=None)",
}
"""Internal names in the oracle's tests, as patterns, and what they are today."""
