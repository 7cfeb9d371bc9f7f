"""Collect and count the refusals of a push, with Loki's messages and reason names."""

from collections.abc import Iterator
from dataclasses import dataclass, field

from loki_py.cluster.protocols import Discard
from loki_py.errors import RequestRejected, ValidationFailed
from loki_py.model.batch import EntryBatch

MISSING_LABELS = "missing_labels"
MAX_LABEL_NAMES = "max_label_names_per_series"
LABEL_NAME_TOO_LONG = "label_name_too_long"
LABEL_VALUE_TOO_LONG = "label_value_too_long"
DUPLICATE_LABEL_NAMES = "duplicate_label_names"
MISSING_ENFORCED_LABELS = "missing_enforced_labels"
BLOCKED = "blocked_ingestion"
BLOCKED_POLICY = "blocked_ingestion_policy"
TOO_OLD = "greater_than_max_sample_age"
TOO_NEW = "too_far_in_future"
LINE_TOO_LONG = "line_too_long"
METADATA_DISALLOWED = "disallowed_structured_metadata"
METADATA_TOO_LARGE = "structured_metadata_too_large"
METADATA_TOO_MANY = "structured_metadata_too_many"
RATE_LIMITED = "rate_limited"
DELETED = "delete_request"
EXPIRED = "retention"

# These concern a whole request, so no entries are counted for them.
INVALID_LABELS = "invalid_labels"
INVALID_REQUEST = "invalid_request"
BODY_TOO_LARGE = "request_body_too_large"
UNAUTHORIZED = "unauthorized"
FORBIDDEN = "forbidden"

_CONTACT = "or contact your Loki administrator to"
ENTRY_TEXTS = {
    TOO_OLD: "entry for stream '{labels}' has timestamp too old: {value}, "
    "oldest acceptable timestamp is: {limit}",
    TOO_NEW: "entry for stream '{labels}' has timestamp too new: {value}",
    LINE_TOO_LONG: "max entry size '{limit}' bytes exceeded for stream '{labels}' "
    "while adding an entry with length '{value}' bytes",
    METADATA_DISALLOWED: "stream '{labels}' includes structured metadata, but this "
    "feature is disallowed. Please see "
    f"`limits_config.allow_structured_metadata` {_CONTACT} enable it",
    METADATA_TOO_LARGE: "stream '{labels}' has structured metadata too large: "
    "'{value}' bytes, limit: '{limit}' bytes. Please see "
    f"`limits_config.max_structured_metadata_size` {_CONTACT} increase it",
    METADATA_TOO_MANY: "stream '{labels}' has too many structured metadata labels: "
    "'{value}', limit: '{limit}'. Please see "
    f"`limits_config.max_structured_metadata_entries_count` {_CONTACT} increase it",
}
"""Loki's message for each reason that concerns single entries."""

MESSAGES_MAX = 100
"""The maximum number of distinct messages per response; more are only counted."""
SHOWN_CHARS_MAX = 16_384
"""The maximum number of label characters that an error message quotes."""

_BLOCKED_STATUS_SILENT = 200
_UNIT_OF_DIGITS = {10: "seconds", 13: "milliseconds", 16: "microseconds"}
"""The digits that a Unix time from 2001 to 2286 has in each wrong unit."""


@dataclass(slots=True)
class Refusals:
    """The refused entries of one push.

    Attributes:
        discards: the discard counts for the metrics, each with its streams' ingestion
            policy.
        messages: how often each message for the client occurred.
        unshown: the number of errors that are reported to the client only as a count.
    """

    discards: list[tuple[Discard, str]] = field(default_factory=list)
    messages: dict[str, int] = field(default_factory=dict)
    statuses: set[int] = field(default_factory=set)
    unshown: int = 0

    def say(self, message: str, *, times: int = 1, status: int = 400) -> None:
        """Add a message for the client, unless the status is 200."""
        if status == _BLOCKED_STATUS_SILENT:
            return
        self.statuses.add(status)
        self._count_message(message, times)

    def add(self, others: Refusals) -> None:
        """Add the refusals of another part of the push."""
        for message, times in others.messages.items():
            self._count_message(message, times)
        self.statuses |= others.statuses
        self.unshown += others.unshown
        self.discards += others.discards

    def _count_message(self, message: str, times: int) -> None:
        if message in self.messages or len(self.messages) < MESSAGES_MAX:
            self.messages[message] = self.messages.get(message, 0) + times
        else:
            self.unshown += times

    @property
    def entries_count(self) -> int:
        return sum(discard.entries_count for discard, _ in self.discards)

    def error(self) -> RequestRejected | None:
        """Return the error for the client, or None if nothing was refused."""
        if not self.messages:
            return None
        status = self.statuses.pop() if len(self.statuses) == 1 else 400
        return ValidationFailed("; ".join(self._lines()), status=status)

    def _lines(self) -> Iterator[str]:
        if list(self.messages.values()) == [1] and not self.unshown:
            yield from self.messages
            return
        for message, times in self.messages.items():
            yield f"{times} errors like: {message}"
        if self.unshown:
            yield f"{self.unshown} more errors"


def shown(text: str) -> str:
    """Truncate a string to a length that suits an error message."""
    return text if len(text) <= SHOWN_CHARS_MAX else text[:SHOWN_CHARS_MAX] + "…"


def advice_on_unit(timestamp: int) -> str:
    """Return the end of a message if a timestamp seems to have a wrong unit, or ""."""
    if timestamp < 0 or (unit := _UNIT_OF_DIGITS.get(len(str(timestamp)))) is None:
        return ""
    return f"; {timestamp} looks like {unit}, but timestamps are nanoseconds"


def blocked(tenant: str, *, policy: str, until: str, status: int) -> str:
    named = f" (policy: '{policy}')" if policy else ""
    return (
        f"ingestion blocked for user '{tenant}'{named} until '{until}' with status "
        f"code '{status}'"
    )


def all_discarded(reason: str, batch: EntryBatch) -> Discard:
    size_bytes = batch.total_line_bytes() + batch.total_metadata_bytes()
    example = batch.streams[0].text if batch.streams else ""
    return Discard(reason, len(batch), size_bytes, example=example)
