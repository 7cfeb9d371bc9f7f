"""Which error responses of S3 a retry may overcome."""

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

NOT_IMPLEMENTED = "NotImplemented"


def is_busy(status: int, code: str) -> bool:
    """Return whether to retry after this HTTP status and error code; 0: no response."""
    return (is_transient(status) or code in BUSY_CODES) and code != NOT_IMPLEMENTED
