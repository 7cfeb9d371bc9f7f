"""Test helpers for the feeder: S3 events, and a MinIO that sends them."""

import json
from collections.abc import Sequence
from pathlib import Path
from urllib.parse import quote_plus

from fakes.minio_server import MinioServer

WEBHOOK = "/feeder/events"


class NotifyingMinio(MinioServer):
    """A MinIO that sends bucket events to a webhook on a local port.

    It retries each event until it is acknowledged, and sends `token` if one is given.
    """

    def __init__(self, folder: Path, webhook_port: int, token: str = "") -> None:
        super().__init__(folder)
        self._webhook = {
            "ENABLE": "on",
            "ENDPOINT": f"http://127.0.0.1:{webhook_port}{WEBHOOK}",
            "QUEUE_DIR": folder / "events",
            "AUTH_TOKEN": token,
        }

    def notify_of(self, bucket: str) -> None:
        queue = {
            "QueueArn": "arn:minio:sqs::FEEDER:webhook",
            "Events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"],
        }
        client = self.client()
        client.put_bucket_notification_configuration(
            Bucket=bucket, NotificationConfiguration={"QueueConfigurations": [queue]}
        )
        client.close()

    def _command(self) -> tuple[Sequence[str], int]:
        (env, *rest), port = super()._command()
        own = (f"MINIO_NOTIFY_WEBHOOK_{k}_FEEDER={v}" for k, v in self._webhook.items())
        return [env, *own, *rest], port


def feeder_settings(store_settings: dict[str, str], *sources: dict) -> dict[str, str]:
    """Return feeder settings that read `sources` from a MinIO server.

    `store_settings` is the result of `MinioServer.settings` for that server.
    """
    s3 = {
        key.replace("common.storage", "feeder"): value
        for key, value in store_settings.items()
        if not key.endswith("bucketnames")
    }
    return {**s3, "feeder.sources": json.dumps(sources)}


def event_of(bucket: str, *keys: str, name: str = "ObjectCreated:Put") -> dict:
    """Return a notification as S3 sends it."""
    return {
        "Records": [
            {
                "eventSource": "aws:s3",
                "eventName": name,
                "s3": {"bucket": {"name": bucket}, "object": {"key": quote_plus(key)}},
            }
            for key in keys
        ]
    }
