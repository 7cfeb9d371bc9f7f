"""Delete requests: their queries, their files, and the entries they remove. Pure."""

import re
from dataclasses import dataclass
from enum import Enum

import msgspec

from loki_py.base.encoding.checksum import crc32c
from loki_py.base.encoding.typed_json import decoder_of
from loki_py.errors import CorruptData, QueryInvalid, UnknownVersion, ValidationFailed
from loki_py.logql import ast
from loki_py.logql.empty_filters import as_in_loki
from loki_py.logql.parser import parse_log_query
from loki_py.logql.printer import print_expr
from loki_py.logql.row_test import row_test_of
from loki_py.logql.traits import is_repeatable
from loki_py.model.tombstones import Tombstone

VERSION = 1

_STRING_OR_COMMENT = re.compile(
    r'`[^`]*`|"(?:\\.|[^"\\])*"|(?:#|//)[^\n]*|/\*(?s:.*?)\*/'
)


class RequestState(Enum):
    """The state of a request; the value is the suffix of its marker's key."""

    RECEIVED = "request"
    CANCELLED = "cancelled"
    PROCESSED = "processed"
    ERASED = "erased"  # only a marker; the request is still listed as processed
    LOST = "lost"  # only a marker; it keeps the request listed without its file


class DeleteRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A tenant's request to delete entries.

    Attributes:
        id: eight hexadecimal digits.
        query: a log query; the entries that it matches are deleted.
        start_ns, end_ns: the half-open interval [start_ns, end_ns).
        created_ns: when the request was created.
        by: empty for a user's request. If an earlier release created the request to
            enforce a size limit, the name of that limit.
    """

    id: str
    query: str
    start_ns: int
    end_ns: int
    created_ns: int
    by: str = ""
    version: int = VERSION


class _Envelope(msgspec.Struct):
    version: int = VERSION
    crc: int | None = None


@dataclass(frozen=True, slots=True)
class ListedRequest:
    request: DeleteRequest
    state: RequestState


def encode_request(request: DeleteRequest) -> bytes:
    return msgspec.json.encode(
        msgspec.structs.asdict(request) | {"crc": _crc_of(request)}
    )


def _crc_of(request: DeleteRequest) -> int:
    numbers = f"{request.start_ns} {request.end_ns} {request.created_ns}"
    return crc32c(f"{request.id} {numbers} {request.query}".encode())


def decode_request(data: bytes) -> DeleteRequest:
    """Decode a request file.

    Raises: CorruptData.
    """
    try:
        envelope = decoder_of(_Envelope).decode(data)
        if (version := envelope.version) != VERSION:
            raise UnknownVersion(
                f"request has version {version}; supported is {VERSION}"
            )
        request = decoder_of(DeleteRequest).decode(data)
        if envelope.crc not in {None, _crc_of(request)}:
            raise CorruptData("invalid delete request: its checksum is wrong")
        tombstone_of(request)
    except (msgspec.MsgspecError, UnicodeDecodeError, ValidationFailed) as error:
        raise CorruptData(f"invalid delete request: {error}") from None
    return request


def deleting_query(text: str) -> ast.LogQuery:
    """Return the query of a new delete request, parsed.

    Raises: ValidationFailed, also if it would not delete what it returns as a query.
    """
    query = _stored_query(text)
    if _without_raw_returns(text) != text:
        raise ValidationFailed(
            "a string in backquotes has a carriage return; in a delete request, write "
            "it as \\r in double quotes"
        )
    filters = (s.filter for s in query.stages if isinstance(s, ast.LabelFilterStage))
    if any(map(ast.patterns_in, filters)):
        raise ValidationFailed(
            "a delete request cannot use pattern(), because a later release may find "
            "other lines with it; use a line filter"
        )
    if (meant := as_in_loki(query)) != query:
        raise ValidationFailed(
            "a filter has an empty expression or alternative, which a query ignores; "
            f"to delete what that query returns, write {print_expr(meant)}"
        )
    return query


def _stored_query(text: str) -> ast.LogQuery:
    """Parse a query by the rules of docs/formats/deletes.md, which never change."""
    if not text:
        raise ValidationFailed("query not set")
    try:
        return parse_log_query(_without_raw_returns(text), allows_any=True)
    except QueryInvalid:
        raise ValidationFailed("invalid query expression") from None


def _without_raw_returns(text: str) -> str:
    def stripped(found: re.Match[str]) -> str:
        return found[0].replace("\r", "") if found[0][0] == "`" else found[0]

    return _STRING_OR_COMMENT.sub(stripped, text) if "\r" in text else text


def has_filter(query: ast.LogQuery) -> bool:
    """Return whether the query may match only some entries of its streams."""
    return row_test_of(query.stages) is not None


def tombstone_of(request: DeleteRequest) -> Tombstone:
    query = _stored_query(request.query)
    passes = row_test_of(query.stages)
    return Tombstone(
        query.matchers,
        request.start_ns,
        request.end_ns,
        filter="" if passes is None else request.query,
        passes=passes,
        id=request.id,
        is_repeatable=is_repeatable(query),
    )
