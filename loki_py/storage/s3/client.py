"""A client of S3 that believes only S3's own responses, for stores and for imports.

Any other response becomes a `ClientError` with the status 502, so it is retried like an
outage. Importing this module imports boto3. Does I/O.
"""

from collections.abc import Mapping
from contextlib import closing, suppress
from dataclasses import replace
from http import HTTPStatus
from typing import Any

from botocore.config import Config as BotoConfig
from botocore.exceptions import BotoCoreError, ClientError
from botocore.handlers import validate_bucket_name
from botocore.parsers import ResponseParserError
from urllib3.exceptions import HTTPError

from loki_py.base.time_units import NS_PER_S
from loki_py.config.storage_schema import S3Config
from loki_py.errors import TruncatedData, Unavailable
from loki_py.storage.evidence import EXCERPT_BYTES_MAX, FOREIGN, Reply
from loki_py.storage.listings import Page, Position
from loki_py.storage.retries import is_transient
from loki_py.storage.s3.aws_clients import authorities_of, client_of
from loki_py.storage.s3.aws_credentials import session_of
from loki_py.storage.s3.codes import FOREIGN_CODE

FALLBACK_REGION = "us-east-1"
"""The region in signatures if an endpoint is configured without a region."""

NO_RESPONSE = (BotoCoreError, HTTPError, OSError, ResponseParserError, TruncatedData)
"""What boto3 and this module raise if no whole response has arrived."""


def new_client(config: S3Config) -> Any:
    """Return an S3 client, without sending any request.

    The built-in retries of boto3 are turned off.

    Raises: Unavailable if no client can be created from the settings.
    """
    http = config.http
    options = BotoConfig(
        signature_version="s3v4",
        # Newer defaults add checksum formats that S3-compatible servers do not support,
        # and check ranges against the checksum of the whole object.
        request_checksum_calculation="when_required",
        response_checksum_validation="when_required",
        s3={"addressing_style": "path" if config.force_path_style else "virtual"},
        retries={"total_max_attempts": 1, "mode": "standard"},
        max_pool_connections=http.connections_max,
        connect_timeout=http.connect_ns_max / NS_PER_S,
        read_timeout=http.silence_ns_max / NS_PER_S,
        tcp_keepalive=True,
        # Building the default user agent takes an eighth of a request's CPU time.
        user_agent="loki_py",
    )
    return client_with(config, options)


def client_with(config: S3Config, options: BotoConfig) -> Any:
    """Like `new_client`, with the caller's options."""
    try:
        session = session_of(config, config.region)
        client = client_of(
            session,
            "s3",
            options,
            endpoint=endpoint_of(config) or "",
            region=session.region_name
            or (FALLBACK_REGION if config.endpoint else None),
            authorities=authorities_of(config.http),
        )
    except (BotoCoreError, ValueError) as error:
        raise Unavailable(f"s3: {error}") from error
    events = client.meta.events
    events.unregister("before-parameter-build.s3", validate_bucket_name)
    events.register("before-parameter-build.s3", _check_bucket_name)
    events.register_first("before-parse.s3.*", _require_evidence)
    return client


def endpoint_of(config: S3Config) -> str | None:
    """Return the URL of the endpoint, or None for the default AWS endpoint."""
    if not config.endpoint or "://" in config.endpoint:
        return config.endpoint or None
    return f"{'http' if config.insecure else 'https'}://{config.endpoint}"


def page_of(client: Any, position: Position, **wanted: object) -> Page[Any]:
    """Request one page of a listing. Raises: the errors of boto3."""
    if position.marker:
        found = client.list_objects(Marker=position.marker, **wanted)
    elif position.token:
        found = client.list_objects_v2(ContinuationToken=position.token, **wanted)
    else:
        found = client.list_objects_v2(**wanted)
    return Page(
        {each["Key"]: each for each in found.get("Contents", ())},
        [each["Prefix"] for each in found.get("CommonPrefixes", ())],
        found.get("IsTruncated"),
        found.get("NextContinuationToken", ""),
    )


def head_of(client: Any, location: Mapping[str, str]) -> Any:
    """Return the response to HEAD. Raises: the errors of boto3, with S3's code.

    An error to HEAD has no body, so only a GET shows who sent it, and why.
    """
    try:
        return client.head_object(**location)
    except ClientError as error:
        if is_transient(status_of(error)):
            raise
    try:
        client.get_object(**location, Range="bytes=0-0")["Body"].close()
    except ClientError as error:
        if code_of(error) != "InvalidRange":
            raise
    return client.head_object(**location)  # the object exists by now


def read_body(response: Mapping[str, Any]) -> bytes:
    """Return the body of a GET. Raises: TruncatedData unless it is the stated range."""
    with response["Body"] as body:
        data: bytes = body.read()
    first, _, rest = (
        response.get("ContentRange", "").removeprefix("bytes ").partition("-")
    )
    last = rest.partition("/")[0]
    if first.isdecimal() and last.isdecimal() and len(data) <= int(last) - int(first):
        raise TruncatedData(f"{len(data)} bytes of the range {first}-{last} arrived")
    return data


def code_of(error: BaseException | None) -> str:
    """Return the S3 error code; empty if there was no response."""
    if not isinstance(error, ClientError):
        return ""
    return str(error.response.get("Error", {}).get("Code", ""))


def status_of(error: ClientError) -> int:
    return int(error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 0))


def _check_bucket_name(params: Mapping[str, Any], **_: object) -> None:
    """Apply boto3's rule to both parts of Ceph's `tenant:bucket`."""
    name = params.get("Bucket", "")
    for part in filter(None, name.split(":") if name.count(":") == 1 else [name]):
        validate_bucket_name({"Bucket": part})


def _require_evidence(
    operation_model: Any,
    response_dict: dict[str, Any],
    customized_response_dict: dict[str, Any],
    **_: object,
) -> None:
    """Turn a foreign response into an error; handles the event `before-parse`."""
    body = response_dict["body"]
    is_read = isinstance(body, bytes)
    status, headers = response_dict["status_code"], response_dict["headers"]
    reply = Reply(status, headers, body if is_read else b"")
    if reply.is_from_bucket(operation_model.name):
        if status >= HTTPStatus.MULTIPLE_CHOICES or not reply.code:
            return
        # S3 reports an error in the body if it has already sent the status 200.
        response_dict["status_code"] = HTTPStatus.INTERNAL_SERVER_ERROR.value
        return
    if not is_read:
        with closing(body), suppress(*NO_RESPONSE):
            reply = replace(reply, body=body.read(EXCERPT_BYTES_MAX))
    if not is_transient(status):
        response_dict["status_code"] = HTTPStatus.BAD_GATEWAY.value
    response_dict["body"] = b""
    message = f"{FOREIGN}: {reply.describe()}"
    customized_response_dict["Error"] = {"Code": FOREIGN_CODE, "Message": message}
