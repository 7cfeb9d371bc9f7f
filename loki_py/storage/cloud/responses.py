"""The objects and errors of Azure and GCS; obstore gives errors only as text."""

import re
from dataclasses import dataclass
from http import HTTPStatus

from loki_py.errors import Unavailable
from loki_py.storage.evidence import FOREIGN, Reply, without_signatures
from loki_py.storage.retries import is_transient

MESSAGE_CHARS_MAX = 400

_MISSING_CODES = frozenset({"BlobNotFound", "NoSuchKey", "PathNotFound"})
_NO_BUCKET_CODES = frozenset({"ContainerNotFound", "InvalidBucketName", "NoSuchBucket"})
_LOST_PART_CODES = frozenset({"InvalidBlockList", "InvalidPart"})

_STATUS = re.compile(r"(?:status code:|\(code:) (\d{3})")
_CODE = re.compile(r"<Code>(\w+)</Code>")
_RESPONSE = re.compile(r"<Message>([^<\n]*)")
_CAUSE = re.compile(r'message: "([^"]*)"|\b(TimedOut|InvalidCertificate)\b')


@dataclass(frozen=True, slots=True)
class CloudObject:
    """One version of an object; `etag` has no quotes."""

    key: str
    size_bytes: int
    modified_ns: int
    etag: str


class BadReply(Exception):
    """An error of the bucket, or a response without its evidence."""

    def __init__(self, reply: Reply) -> None:
        text = reply.body.decode(errors="replace") if reply.code else reply.describe()
        super().__init__(text)
        self.status = reply.status


class CloudError(Unavailable):
    """A failed request to Azure or GCS.

    Attributes:
        http_status: 0 if there was no response; 502 if it was not the service's.
        code: the service's name for the error, or "".
        is_missing: the service says that the object does not exist.
        is_denied: the credentials are refused, or the bucket does not exist.
        may_pass: a retry may succeed.
    """

    def __init__(
        self, what: str, error: Exception, *, tries: int, is_head: bool
    ) -> None:
        text, _, details = str(error).partition("\n\nDebug source:")
        status = int(found[1]) if (found := _STATUS.search(text)) else 0
        if isinstance(error, BadReply):
            status = error.status
        self.code = found[1] if (found := _CODE.search(text)) else ""
        # Only Azure answers a deletion with a batch, of which obstore drops the codes.
        is_of_batch = "(code: " in text
        may_lack_code = is_head or is_of_batch or "token request" in text
        may_lack_code |= status == HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE
        if self.code:
            response = _RESPONSE.search(text)
            text = f"{status} {self.code}: {response[1] if response else ''}"
        elif isinstance(error, ValueError) or "object with invalid path" in text:
            status = HTTPStatus.BAD_REQUEST  # obstore refuses a key; no retry helps
        elif not (is_transient(status) or may_lack_code):
            status, text = HTTPStatus.BAD_GATEWAY, f"{FOREIGN}: {text}"
        elif cause := _CAUSE.search(details):
            text = f"{text}: {cause[1] or cause[2]}"
        self.http_status = int(status)
        self.is_missing = self.code in _MISSING_CODES or (is_of_batch and status == 404)
        self.is_denied = self.code in _NO_BUCKET_CODES or status in {401, 403}
        self.may_pass = is_transient(status) or self.code in _LOST_PART_CODES
        text = without_signatures(text)[:MESSAGE_CHARS_MAX]
        super().__init__(
            f"{what}: {text}" + (f"; tried {tries} times" if tries > 1 else "")
        )
