"""Turn exceptions into HTTP responses.

If the caller is at fault, the response has the exception's message. Messages of
internal errors are only logged.
"""

import json
from dataclasses import dataclass

from starlette.exceptions import HTTPException

from loki_py.base.time_units import NS_PER_S
from loki_py.errors import (
    AccessDenied,
    ClientGone,
    IngestionRateExceeded,
    LokiError,
    PolicyInvalid,
    QueryTimeout,
    RequestRejected,
    Unavailable,
)

CLIENT_GONE_STATUS = 499
RETRY_LATER = {429, 503}
RETRY_AFTER_S = 1
"""The default value of the `Retry-After` header."""

TIMEOUT_TEXT = (
    "request timed out, decrease the duration of the request or add more label"
    " matchers (prefer exact match over regex match) to reduce the amount of data"
    " processed"
)
INTERNAL_TEXT = "internal error; see the server's log"

type Headers = tuple[tuple[str, str], ...]
TEXT_HEADERS: Headers = (
    ("content-type", "text/plain; charset=utf-8"),
    ("x-content-type-options", "nosniff"),
)
_JSON_HEADERS: Headers = (("content-type", "application/json"), *TEXT_HEADERS[1:])


@dataclass(frozen=True, slots=True)
class Failure:
    """The response to a failed request.

    Attributes:
        is_server_error: whether the server is at fault; such errors are logged.
        is_unexpected: whether the exception is not from `loki_py.errors`.
    """

    status: int
    text: str
    is_server_error: bool = False
    headers: Headers = TEXT_HEADERS
    is_unexpected: bool = False

    def log_fields_of(self, error: BaseException) -> dict[str, object]:
        """Describe the error for the log; only an unexpected one has a traceback."""
        if self.is_unexpected:
            return {"exc_info": error}
        cause = {"cause": repr(error.__cause__)} if error.__cause__ else {}
        return {"status": self.status, "error": repr(error), **cause}


def failure_of(error: BaseException) -> Failure:
    """Return the response to a request that raised `error`."""
    match error:
        case ClientGone():
            text = "the request was cancelled by the client"
            return Failure(CLIENT_GONE_STATUS, text)
        case QueryTimeout():
            return Failure(error.status, TIMEOUT_TEXT)
        case PolicyInvalid():
            body = json.dumps({"status": "error", "error": str(error)})
            return Failure(error.status, body, headers=_JSON_HEADERS)
        case RequestRejected() | Unavailable():
            headers = (*TEXT_HEADERS, *_more_headers_of(error))
            is_server_error = isinstance(error, Unavailable)
            return Failure(error.status, str(error), is_server_error, headers)
        case HTTPException():
            more = tuple((error.headers or {}).items())
            return Failure(error.status_code, error.detail, headers=TEXT_HEADERS + more)
        case BaseExceptionGroup():
            # Prefer the first client error; without one, use the first error.
            return min(map(failure_of, error.exceptions), key=lambda f: f.status >= 500)
        case _:
            return Failure(500, INTERNAL_TEXT, is_server_error=True, is_unexpected=True)


def _more_headers_of(error: LokiError) -> Headers:
    """Return the headers that say when to retry, or how to authenticate."""
    match error:
        case AccessDenied(status=401):
            return (("www-authenticate", 'Basic realm="loki_py"'),)
        case IngestionRateExceeded():
            if error.retry_after_ns is None:
                return ()
            return (("retry-after", str(-(-error.retry_after_ns // NS_PER_S))),)
        case RequestRejected() | Unavailable() if error.status in RETRY_LATER:
            return (("retry-after", str(RETRY_AFTER_S)),)
        case _:
            return ()
