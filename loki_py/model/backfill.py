"""The result of a backfill: how many entries were stored, rejected or hidden."""

from collections import Counter

import msgspec

BACKFILL_PATH = "/loki/api/v1/backfill"

VERBATIM = "verbatim=true"
"""The query parameter for storing entries unchanged."""

RETENTION = "retention"
"""The key in `BackfillResult.hidden` for entries hidden by retention."""

ERRORS_MAX = 10
"""Maximum number of error messages in a result; the counts are not capped."""


class BackfillResult(msgspec.Struct):
    """The body of the response; results of several requests add up.

    Attributes:
        stored: entries that are durable, hidden ones included.
        refused: entries that were rejected; a retry would be rejected too.
        hidden: the number of stored entries that are hidden, keyed by the id of the
            delete request or by RETENTION.
        errors: why entries were rejected.
        tenant: the tenant that the entries were stored for.
    """

    stored: int = 0
    refused: int = 0
    hidden: dict[str, int] = {}
    errors: list[str] = []
    tenant: str = ""

    def add(self, other: BackfillResult) -> None:
        self.stored += other.stored
        self.refused += other.refused
        self.hidden = dict(Counter(self.hidden) + Counter(other.hidden))
        self.errors = [*dict.fromkeys(self.errors + other.errors)][:ERRORS_MAX]
