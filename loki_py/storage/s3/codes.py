"""What the error codes of S3 mean."""

from loki_py.storage.retries import is_transient

BUSY_CODES = frozenset(
    {
        "BadDigest",
        "KMS.ThrottlingException",
        "OperationAborted",
        "RequestLimitExceeded",
        "RequestThrottled",
        "RequestTimeout",
        "RequestTimeoutException",
        "SlowDown",
        "Throttling",
        "ThrottlingException",
        "TooManyRequestsException",
    }
)
"""Errors that a retry may overcome, whatever their HTTP status."""

MISSING_CODES = frozenset({"NoSuchKey", "NoSuchObject", "NotFound"})

NOT_IMPLEMENTED = "NotImplemented"

FOREIGN_CODE = "ForeignResponse"
"""Our own code for a response that lacks S3's evidence."""


def is_busy(status: int, code: str) -> bool:
    """Return whether to retry after this HTTP status and error code; 0: no response."""
    return (is_transient(status) or code in BUSY_CODES) and code != NOT_IMPLEMENTED
