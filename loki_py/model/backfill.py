"""What became of the entries of a backfill."""

from collections import Counter

import msgspec

BACKFILL_PATH = "/loki/api/v1/backfill"

VERBATIM = "verbatim=true"
"""The parameter with which entries are stored as they are."""

RETENTION = "retention"
"""The key of `BackfillResult.hidden` that is not the id of a delete request."""

ERRORS_MAX = 10
"""Messages that a result keeps; the counts are complete."""


class BackfillResult(msgspec.Struct):
    """The body of the response; results of several requests add up.

    Attributes:
        stored: entries that are durable, hidden ones included.
        refused: entries that break a rule, and would again.
        hidden: how many stored entries retention, or each delete request, hides.
        errors: why entries were refused.
        tenant: whose entries they have become.
    """

    stored: int = 0
    refused: int = 0
    hidden: dict[str, int] = {}
    errors: list[str] = []
    tenant: str = ""

    def add(self, other: "BackfillResult") -> None:
        self.stored += other.stored
        self.refused += other.refused
        self.hidden = dict(Counter(self.hidden) + Counter(other.hidden))
        self.errors = [*dict.fromkeys(self.errors + other.errors)][:ERRORS_MAX]
