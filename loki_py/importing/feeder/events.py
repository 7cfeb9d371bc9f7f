"""Find the new objects that a notification names. Pure.

Supports the `Records` of S3 and MinIO and EventBridge's events, each optionally wrapped
in an SNS message; Event Grid's events in its own schema; and the messages of Cloud
Storage that Pub/Sub pushes, wrapped or not.
"""

import re
from typing import Any, NamedTuple
from urllib.parse import unquote_plus

import msgspec

from loki_py.errors import ValidationFailed

KEY_BYTES_MAX = 1024
"""No object in S3 or GCS has a longer key."""

_BLOB = re.compile(r"/?blobServices/default/containers/([^/]+)/blobs/(.+)", re.DOTALL)
_BLOB_CREATED = "Microsoft.Storage.BlobCreated"
_UNKNOWN = (
    "the notification is not an event of S3, MinIO, SNS, EventBridge, Event Grid or "
    "Pub/Sub"
)
_VALIDATION = "Microsoft.EventGrid.SubscriptionValidationEvent"


def address_of(bucket: str) -> str:
    """Return the URL of a bucket that is named as in `ObjectRef`."""
    return bucket if "://" in bucket else f"s3://{bucket}"


class ObjectRef(NamedTuple):
    """Names an object in a source bucket, regardless of its version.

    Attributes:
        bucket: `az://name`, `gs://name`, or for S3 only the name.
    """

    bucket: str
    key: str

    def __str__(self) -> str:
        return f"{address_of(self.bucket)}/{self.key}"


class BucketEvent(NamedTuple):
    """The content of a message.

    Attributes:
        objects: the objects that were created, without duplicates; other kinds of event
            are ignored.
        subscribe_url: the URL to open to confirm an SNS subscription.
        validation_code: the code to return to confirm an Event Grid subscription.
    """

    objects: tuple[ObjectRef, ...] = ()
    subscribe_url: str = ""
    validation_code: str = ""


def notification_of(body: bytes | str) -> BucketEvent:
    """Parse a message.

    Raises: ValidationFailed if it has none of the known shapes.
    """
    try:
        message = msgspec.json.decode(body)
        match message:
            case {"Type": "SubscriptionConfirmation", "SubscribeURL": str(url)}:
                return BucketEvent(subscribe_url=url)
            case [{"eventType": kind, "data": {"validationCode": str(code)}}] if (
                kind == _VALIDATION
            ):
                return BucketEvent(validation_code=code)
            case {"Type": "Notification", "Message": str(inner)}:
                message = msgspec.json.decode(inner)
    except (ValueError, RecursionError) as error:
        raise ValidationFailed(f"the notification is not JSON: {error}") from None
    objects = dict.fromkeys(_objects_of(message))
    if any(_length_of(each) > KEY_BYTES_MAX for each in objects):
        raise ValidationFailed(f"a key has more than {KEY_BYTES_MAX} bytes")
    return BucketEvent(tuple(objects))


def _length_of(ref: ObjectRef) -> int:
    """Return the length of a key; Azure counts characters instead of bytes."""
    return len(ref.key if ref.bucket.startswith("az://") else ref.key.encode())


def _objects_of(message: Any) -> list[ObjectRef]:
    match message:
        case {"Records": list(records)}:
            return [each for record in records for each in _objects_of_record(record)]
        case {
            "detail-type": "Object Created",
            "detail": {"bucket": {"name": str(bucket)}, "object": {"key": str(key)}},
        }:
            # Nothing in this event says whether its key is URL-encoded. Try both;
            # a key that names no object does no harm.
            return [ObjectRef(bucket, key), ObjectRef(bucket, unquote_plus(key))]
        case {"source": "aws.s3", "detail-type": str(kind)} if kind != "Object Created":
            return []
        case {"Event": "s3:TestEvent"} | {"Type": "UnsubscribeConfirmation"}:
            return []
        case list(events) if events:
            return [each for event in events for each in _objects_of_azure(event)]
    return _objects_of_google(message)


def _objects_of_azure(event: Any) -> list[ObjectRef]:
    match event:
        case {"eventType": str(kind), "subject": str(subject)}:
            if kind != _BLOB_CREATED:
                return []
            if blob := _BLOB.fullmatch(subject):
                return [ObjectRef(f"az://{blob[1]}", blob[2])]
    raise ValidationFailed(_UNKNOWN)


def _objects_of_google(message: Any) -> list[ObjectRef]:
    match message:
        case {
            "message": {
                "attributes": {
                    "eventType": str(kind),
                    "bucketId": str(bucket),
                    "objectId": str(key),
                }
            }
        }:
            is_created = kind == "OBJECT_FINALIZE"
            return [ObjectRef(f"gs://{bucket}", key)] if is_created else []
        case {"kind": "storage#object", "bucket": str(bucket), "name": str(key)}:
            return [ObjectRef(f"gs://{bucket}", key)]
    raise ValidationFailed(_UNKNOWN)


def _objects_of_record(record: Any) -> list[ObjectRef]:
    match record:
        case {
            "eventName": str(name),
            "s3": {"bucket": {"name": str(bucket)}, "object": {"key": str(key)}},
        }:
            is_created = name.removeprefix("s3:").startswith("ObjectCreated:")
            return [ObjectRef(bucket, unquote_plus(key))] if is_created else []
    raise ValidationFailed("a record of the notification names no bucket and key")
