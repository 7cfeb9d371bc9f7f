"""Every notification format yields the created objects and no others."""

import json

import pytest
from fakes.feeders import event_of

from loki_py.errors import ValidationFailed
from loki_py.importing.feeder.events import ObjectRef, notification_of

KEY = "a b/ü+%41=.log"


def bridged(key, kind="Object Created"):
    detail = {"bucket": {"name": "logs"}, "object": {"key": key}}
    return {"source": "aws.s3", "detail-type": kind, "detail": detail}


def in_sns(message):
    return {"Type": "Notification", "Message": json.dumps(message)}


def objects_of(message):
    return notification_of(json.dumps(message)).objects


@pytest.mark.parametrize("wrap", [dict, in_sns])
@pytest.mark.parametrize(
    "message",
    [
        event_of("logs", KEY, KEY),
        event_of("logs", KEY, name="s3:ObjectCreated:CompleteMultipartUpload"),
        bridged(KEY),
        bridged("a+b/%C3%BC%2B%2541%3D.log"),
    ],
)
def test_created_object_is_listed_once(message, wrap):
    assert objects_of(wrap(message)).count(ObjectRef("logs", KEY)) == 1


@pytest.mark.parametrize(
    "message",
    [
        event_of("logs", KEY, name="ObjectRemoved:Delete"),
        event_of("logs", KEY, name="s3:ObjectAccessed:Get"),
        bridged(KEY, "Object Deleted"),
        in_sns({"Service": "Amazon S3", "Event": "s3:TestEvent"}),
    ],
)
def test_events_other_than_object_creation_yield_no_objects(message):
    assert objects_of(message) == ()


def test_subscription_confirmation_yields_its_url():
    body = '{"Type": "SubscriptionConfirmation", "SubscribeURL": "https://sns.test/a"}'

    assert notification_of(body) == ((), "https://sns.test/a", "")


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"\xff",
        b"[" * 100_000,
        b"{}",
        b'{"Records": [1]}',
        b'{"Type": "Notification", "Message": "hello"}',
        json.dumps(bridged(7)),
        json.dumps(bridged("\ud800")),
        json.dumps(event_of("logs", "k" * 1025)),
    ],
    ids=lambda body: repr(body[:20]),
)
def test_malformed_notification_bodies_are_refused(body):
    with pytest.raises(ValidationFailed):
        notification_of(body)


def of_event_grid(kind="BlobCreated"):
    subject = f"/blobServices/default/containers/logs/blobs/{KEY}"
    return {"eventType": f"Microsoft.Storage.{kind}", "subject": subject}


def of_pub_sub(kind="OBJECT_FINALIZE"):
    attributes = {"eventType": kind, "bucketId": "logs", "objectId": KEY}
    return {"message": {"attributes": attributes, "data": ""}, "subscription": "s"}


@pytest.mark.parametrize(
    ("message", "buckets"),
    [
        ([of_event_grid(), of_event_grid("BlobDeleted")], ["az://logs"]),
        ([of_event_grid("BlobDeleted")], []),
        (of_pub_sub(), ["gs://logs"]),
        ({"kind": "storage#object", "bucket": "logs", "name": KEY}, ["gs://logs"]),
        (of_pub_sub("OBJECT_DELETE"), []),
    ],
)
def test_events_of_azure_and_google_name_created_objects(message, buckets):
    assert objects_of(message) == tuple(ObjectRef(each, KEY) for each in buckets)
