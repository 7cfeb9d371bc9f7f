"""Find the new objects that a notification names. Pure.

Supports the `Records` of S3 and MinIO and EventBridge's events, each optionally wrapped
in an SNS message.
"""

from typing import Any, NamedTuple
from urllib.parse import unquote_plus

import msgspec

from loki_py.errors import ValidationFailed

KEY_BYTES_MAX = 1024
"""No object in S3 has a longer key."""


class ObjectRef(NamedTuple):
    """Names an object in a source bucket, regardless of its version."""

    bucket: str
    key: str

    def __str__(self) -> str:
        return f"s3://{self.bucket}/{self.key}"


class BucketEvent(NamedTuple):
    """The content of a message.

    Attributes:
        objects: the objects that were created, without duplicates; other kinds of event
            are ignored.
        subscribe_url: the URL to open to confirm an SNS subscription.
    """

    objects: tuple[ObjectRef, ...] = ()
    subscribe_url: str = ""


def notification_of(body: bytes | str) -> BucketEvent:
    """Parse a message.

    Raises: ValidationFailed if it has none of the known shapes.
    """
    try:
        message = msgspec.json.decode(body)
        match message:
            case {"Type": "SubscriptionConfirmation", "SubscribeURL": str(url)}:
                return BucketEvent(subscribe_url=url)
            case {"Type": "Notification", "Message": str(inner)}:
                message = msgspec.json.decode(inner)
    except (ValueError, RecursionError) as error:
        raise ValidationFailed(f"the notification is not JSON: {error}") from None
    objects = dict.fromkeys(_objects_of(message))
    if any(len(each.key.encode()) > KEY_BYTES_MAX for each in objects):
        raise ValidationFailed(f"a key has more than {KEY_BYTES_MAX} bytes")
    return BucketEvent(tuple(objects))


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
    raise ValidationFailed(
        "the notification is not an event of S3, MinIO, SNS or EventBridge"
    )


def _objects_of_record(record: Any) -> list[ObjectRef]:
    match record:
        case {
            "eventName": str(name),
            "s3": {"bucket": {"name": str(bucket)}, "object": {"key": str(key)}},
        }:
            is_created = name.removeprefix("s3:").startswith("ObjectCreated:")
            return [ObjectRef(bucket, unquote_plus(key))] if is_created else []
    raise ValidationFailed("a record of the notification names no bucket and key")
