"""List and delete objects of GCS, whose responses obstore does not check. Blocking.

obstore takes a page of HTML for an empty listing, a truncated listing for a whole one,
and any 200 for a deletion.
"""

from collections.abc import Mapping
from http import HTTPStatus
from urllib.parse import quote, urlencode
from xml.etree.ElementTree import Element

from loki_py.base.encoding.rfc3339 import parse_rfc3339
from loki_py.storage.cloud.gcs_account import GcsAccess
from loki_py.storage.cloud.responses import BadReply, CloudObject
from loki_py.storage.evidence import Reply, parse_xml
from loki_py.storage.listings import Page, Position


class GcsRequests:
    """Sends each request once. Thread-safe. Methods raise BadReply or OSError."""

    def __init__(self, access: GcsAccess, bucket: str) -> None:
        self._access = access
        self._bucket = quote(bucket, safe="")

    def page(self, position: Position, wanted: Mapping[str, str]) -> Page[CloudObject]:
        """Return one page of the listing with the parameters `wanted`."""
        query = {"marker": position.marker} if position.marker else {"list-type": "2"}
        if position.token:
            query["continuation-token"] = position.token
        suffix = "?" + urlencode({**query, **wanted}, quote_via=quote)
        root = parse_xml(self._send("ListObjectsV2", "GET", suffix).body)
        assert root is not None
        objects = map(_object_of, root.iterfind("{*}Contents"))
        return Page(
            {each.key: each for each in objects},
            [each.text or "" for each in root.iterfind("{*}CommonPrefixes/{*}Prefix")],
            {"true": True, "false": False}.get(root.findtext("{*}IsTruncated", "")),
            root.findtext("{*}NextContinuationToken", ""),
        )

    def delete(self, key: str) -> None:
        self._send("DeleteObject", "DELETE", f"/{quote(key, safe='')}")

    def _send(self, operation: str, method: str, suffix: str) -> Reply:
        reply = self._access.send(method, self._bucket + suffix)
        is_error = reply.status >= HTTPStatus.MULTIPLE_CHOICES or reply.code
        if is_error or not reply.is_from_bucket(operation):
            raise BadReply(reply)
        return reply


def _object_of(listed: Element) -> CloudObject:
    return CloudObject(
        listed.findtext("{*}Key", ""),
        int(listed.findtext("{*}Size", "")),
        parse_rfc3339(listed.findtext("{*}LastModified", "")),
        listed.findtext("{*}ETag", "").strip('"'),
    )
