"""The exceptions that packages share; more specific ones are beside their code.

    LokiError
    ├── RequestRejected            client error; never retried             -> HTTP 4xx
    │   ├── ValidationFailed           line too long, too old, bad labels  -> 400
    │   │   └── LabelsInvalid              pushed labels that do not parse     -> 400
    │   ├── QueryInvalid               LogQL that does not parse           -> 400
    │   ├── QueryCancelled             someone has stopped the query       -> 400
    │   ├── LimitExceeded              rate, stream or query limit         -> 429
    │   │   └── IngestionRateExceeded      a tenant's ingestion rate limit     -> 429
    │   ├── BodyTooLarge               more bytes than the limit           -> 413
    │   ├── TenantInvalid              no tenant, or an invalid name       -> 401, 400
    │   ├── PolicyInvalid              label policies that do not parse    -> 400
    │   └── AccessDenied               no valid token, or no permission    -> 401, 403
    ├── Unavailable                server error or busy; safe to retry     -> HTTP 5xx
    │   ├── QuorumNotReached           too few replicas responded          -> 500
    │   ├── EntriesMissing             a read could only be partial        -> 500
    │   ├── NotReady                   starting, leaving, ring not loaded  -> 503
    │   ├── Overloaded                 one of our limits is reached        -> 503
    │   ├── DurabilityFailed           writing to disk failed              -> 500
    │   ├── DataUnreadable             stored data is damaged or gone      -> 500
    │   │   ├── CopyDamaged                a block file; others may be intact  -> 500
    │   │   └── PackGone                   a pack is gone, perhaps merged      -> 500
    │   └── QueryTimeout               the query timed out                 -> 504
    ├── CorruptData                malformed bytes on disk or on the wire  -> hidden
    │   ├── BadChecksum
    │   ├── BadMagic
    │   ├── UnknownVersion             intact, but from a newer release
    │   ├── Undecodable                intact, but cannot be decoded
    │   └── TruncatedData
    ├── ObjectNotFound             no object has this key                  -> hidden
    ├── ClientGone                 the client closed the connection        -> 499
    └── ConfigInvalid              settings that cannot be used            -> exit 2

Each exception carries its HTTP status; `api.http.errors` turns them into responses.
"""


class LokiError(Exception):
    """Base of the failures that are reported to a client or an operator."""


class RequestRejected(LokiError):
    """A client error; unless it is a 429, the same request will never succeed.

    Attributes:
        status: the HTTP status that Loki's clients expect in this case.
        entries_refused, entries_stored: entry counts of a push, if they were counted.
        reasons: why entries of a push were refused, as metrics name it.
        late_streams: the label text of each stream whose entries were too far behind,
            and the count of those entries.
    """

    status = 400
    entries_refused = 0
    entries_stored = 0
    reasons: frozenset[str] = frozenset()
    late_streams: tuple[tuple[str, int], ...] = ()

    def __init__(self, message: str, *, status: int | None = None) -> None:
        super().__init__(message)
        if status is not None:
            self.status = status


class ValidationFailed(RequestRejected):
    """A push or a parameter breaks a rule."""


class LabelsInvalid(ValidationFailed):
    """The labels of a pushed stream do not parse; `labels` has their text."""

    labels = ""


class QueryInvalid(RequestRejected):
    """LogQL that does not parse, or that the language forbids."""


class QueryCancelled(RequestRejected):
    """Someone has stopped the query; its client should not send it again at once."""


class LimitExceeded(RequestRejected):
    """A tenant's rate, stream or query limit is reached."""

    status = 429


class IngestionRateExceeded(LimitExceeded):
    """The tenant pushes more than its rate limit allows.

    Attributes:
        retry_after_ns: the delay after which the push may succeed; None if never.
        entries_count, size_bytes: what the push would have counted against the limit.
    """

    def __init__(
        self,
        message: str,
        *,
        retry_after_ns: int | None,
        entries_count: int = 0,
        size_bytes: int = 0,
    ) -> None:
        super().__init__(message)
        self.retry_after_ns = retry_after_ns
        self.entries_count, self.size_bytes = entries_count, size_bytes


class BodyTooLarge(RequestRejected):
    """A request body is larger than its limit, before or after decompression."""

    status = 413


class TenantInvalid(RequestRejected):
    """The tenant header is missing (401) or not a tenant id (400)."""


class PolicyInvalid(RequestRejected):
    """The header with a request's label policies does not parse."""


class AccessDenied(RequestRejected):
    """The request has no valid token (401), or the token does not allow it (403).

    The status is 502 or 503 if the identity provider is needed to decide, and fails.
    """

    status = 403


class Unavailable(LokiError):
    """The server failed or is busy; the same request may succeed later."""

    status = 503


class QuorumNotReached(Unavailable):
    """Too few replicas of a stream responded."""

    status = 500


class EntriesMissing(Unavailable):
    """A read may need entries that are lost, or that only absent ingesters hold."""

    status = 500


class NotReady(Unavailable):
    """The process is starting, or is leaving the ring."""


class Overloaded(Unavailable):
    """One of our limits (bytes in flight, disk, queue) is reached."""


class DurabilityFailed(Unavailable):
    """Writing to disk failed; nothing was acknowledged."""

    status = 500


class DataUnreadable(Unavailable):
    """Stored data that a query needs is damaged or gone; the message says which."""

    status = 500


class CopyDamaged(DataUnreadable):
    """A block file is damaged; a pack or another replica may have its entries."""


class PackGone(DataUnreadable):
    """A pack is missing; the latest index may list a pack that replaces it."""


class QueryTimeout(Unavailable):
    """A query took longer than its limit."""

    status = 504


class CorruptData(LokiError):
    """Bytes on disk or on the wire are malformed."""

    condition = "is damaged"

    def problem_of(self, what: str) -> str:
        """Return this error as a message about `what`, such as `pack <key>`."""
        return f"{what} {self.condition}: {self}"


class BadChecksum(CorruptData):
    """The data is complete, but its bytes have changed."""


class BadMagic(CorruptData):
    """The data does not have the magic bytes of the expected format."""


class UnknownVersion(CorruptData):
    """The format is known, but not its version."""

    condition = "was written by a newer release"


class Undecodable(CorruptData):
    """The bytes match their checksums but do not decode: a writer or reader bug."""

    condition = "matches its checksums, but cannot be decoded"


class TruncatedData(CorruptData):
    """The data ends too early."""


class ObjectNotFound(LokiError):
    """No object has this key."""


class ClientGone(LokiError):
    """The client closed its connection before the response was ready."""


class ConfigInvalid(LokiError):
    """A configuration names unknown keys or values out of range."""
