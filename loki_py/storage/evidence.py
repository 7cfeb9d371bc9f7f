"""Tell the responses of a bucket from those of a gateway in front of it. Pure.

`ObjectStore` states the rule. A gateway without a route may answer anything: an empty
200, its welcome page, a plain 404, a redirect to a login.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from http import HTTPStatus
from xml.etree import ElementTree as ET

EXCERPT_BYTES_MAX = 120
"""How much of an unexpected body an error shows."""

FOREIGN = "not the bucket's response"

_BUCKET_ETAG = re.compile(r'(?:W/)?"?(?:[0-9a-f]{32}|0x[0-9a-f]{8})', re.IGNORECASE)
# nginx, Apache and IIS join a file's time and size; generated pages have weak ETags.
_WEB_ETAG = re.compile(r'W/|"?[0-9a-f]{1,16}[-:][0-9a-f]', re.IGNORECASE)
_BUCKET_HEADERS = "x-amz-request-id", "x-amz-meta-crc32c", "x-guploader-uploadid"
_CODE = re.compile(rb"<Code>\s*([\w.]{1,64})\s*</Code>")
_URL_QUERY = re.compile(r"\?[^\s\"'<>]*=[^\s\"'<>]*")


@dataclass(frozen=True, slots=True)
class Reply:
    """A response in the XML protocol of S3 and GCS; `headers` ignores case."""

    status: int
    headers: Mapping[str, str]
    body: bytes = b""

    @property
    def code(self) -> str:
        """The bucket's error code; empty if the body has none."""
        found = _CODE.search(self.body)
        return found[1].decode() if found else ""

    def is_from_bucket(self, operation: str) -> bool:
        """Return whether this is the bucket's error, or has the evidence of success.

        Args:
            operation: as S3 names it.
        """
        if self.status >= HTTPStatus.MULTIPLE_CHOICES:
            # An error to HEAD has no body. Its caller asks again with GET.
            is_bodiless = operation.startswith("Head") and self.status >= 400
            has_region = "x-amz-bucket-region" in self.headers and self.status < 400
            return is_bodiless or has_region or bool(self.code)
        return self._proves(operation) or self._has_element("Code")

    def describe(self) -> str:
        """Return what was received, on one line."""
        kind = self.headers.get("content-type", "").partition(";")[0]
        target = self.headers.get("location", "").partition("?")[0]
        body = self.body[:EXCERPT_BYTES_MAX].decode(errors="replace")
        parts = [
            f"{self.status} {kind}".rstrip(),
            target and f"to {excerpt_of(target)}",
        ]
        return ", ".join(filter(None, [*parts, excerpt_of(body) or "no body"]))

    def _proves(self, operation: str) -> bool:
        etag = self.headers.get("etag", "")
        match operation:
            case "GetObject" | "HeadObject":
                kind = self.headers.get("content-type", "")
                has_version = bool(etag) or "last-modified" in self.headers
                return is_object(etag, kind) or (
                    has_version and self._has_bucket_header()
                )
            case "PutObject" | "UploadPart":
                return self._is_receipt(etag)
            case "CreateMultipartUpload":
                return self._has_element("UploadId")
            case "CompleteMultipartUpload":
                return self._has_element("ETag")
            case "DeleteObject" | "AbortMultipartUpload":
                return self.status == HTTPStatus.NO_CONTENT or self._has_bucket_header()
            case "ListObjects" | "ListObjectsV2":
                return self._has_element("ListBucketResult", "IsTruncated")
        return True

    def _is_receipt(self, etag: str) -> bool:
        is_plausible = not (self.body or _WEB_ETAG.match(etag))
        has_evidence = is_bucket_etag(etag) or is_plausible or self._has_bucket_header()
        return bool(etag) and has_evidence

    def _has_bucket_header(self) -> bool:
        return any(name in self.headers for name in _BUCKET_HEADERS)

    def _has_element(self, *names: str) -> bool:
        """Return whether the body is whole XML, with such a root or child of it."""
        if (root := parse_xml(self.body)) is None:
            return False
        return any(each.tag.rpartition("}")[2] in names for each in (root, *root))


def is_bucket_etag(etag: str) -> bool:
    """Return whether an ETag is a digest, or Azure's; those of web servers are not."""
    return bool(_BUCKET_ETAG.match(etag))


def is_object(etag: str, content_type: str) -> bool:
    """Return whether a successful read has an object, and not a web server's page."""
    is_page = "html" in content_type.lower() or _WEB_ETAG.match(etag)
    return is_bucket_etag(etag) or bool(etag and not is_page)


def parse_xml(body: bytes) -> ET.Element | None:
    """Return the root element; None unless the body is a whole document."""
    try:
        return ET.fromstring(body.lstrip())  # noqa: S314  # expat limits entities
    except ET.ParseError, LookupError, ValueError:  # also for an unknown encoding
        return None


def without_signatures(text: str) -> str:
    """Return text on one line, without the queries of URLs."""
    return " ".join(_URL_QUERY.sub("", text).split())


def excerpt_of(text: str) -> str:
    """Return the start of received text, quoted and printable; empty if it is."""
    return (
        repr(short) if (short := without_signatures(text)[:EXCERPT_BYTES_MAX]) else ""
    )
