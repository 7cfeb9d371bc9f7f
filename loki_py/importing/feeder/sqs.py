"""Receive notifications from SQS, and delete each once its objects are imported.

Owns one task that receives messages, and one task for each message.
"""

import asyncio
import re
from collections.abc import Mapping
from functools import partial
from typing import Any
from urllib.parse import urlsplit

from botocore.config import Config as BotoConfig

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import (
    Tasks,
    TaskService,
    backoff_s,
    end_task,
    in_own_thread,
    supervise,
)
from loki_py.base.time_units import NS_PER_S
from loki_py.config.feeder_schema import FeederSqsConfig
from loki_py.config.storage_schema import S3Config
from loki_py.errors import LokiError
from loki_py.importing.buckets.s3 import aws_errors
from loki_py.importing.feeder.service import Feeder
from loki_py.storage.s3.aws_clients import client_of, default_authorities
from loki_py.storage.s3.aws_credentials import session_of
from loki_py.storage.s3.client import FALLBACK_REGION

MESSAGES_MAX = 10
"""Maximum messages in flight; also the most that SQS returns per call."""

WAIT_S = 20
"""The longest poll that SQS allows."""

PAUSE_S_MAX = 30.0

_REGION = re.compile(r"(?:^|\.)sqs(?:-fips)?\.([a-z0-9-]+)\.")

_log = logger_of("feeder")


class SqsConsumer(TaskService):
    """Passes one queue's messages to the feeder; SQS redelivers a message that fails.

    Args:
        s3: has the credentials, and the region unless the queue's URL names one.

    Attributes:
        error: the error of the last SQS call; "" if the call succeeded.
    """

    is_essential = False

    def __init__(self, feeder: Feeder, config: FeederSqsConfig, s3: S3Config) -> None:
        self._feeder, self._url, self._s3 = feeder, config.queue_url, s3
        self._visibility_s = config.visibility_ns // NS_PER_S
        self._client: Any = None
        self._messages = Tasks()
        self.error = ""

    async def stop(self) -> None:
        await super().stop()
        for task in list(self._messages):
            await end_task(task)
        if self._client is not None:
            self._client.close()

    async def _run(self) -> None:
        failures = 0
        while True:
            while len(self._messages) >= MESSAGES_MAX:
                await asyncio.wait(self._messages, return_when=asyncio.FIRST_COMPLETED)
            response = await self._call(
                "receive_message",
                MaxNumberOfMessages=MESSAGES_MAX - len(self._messages),
                WaitTimeSeconds=WAIT_S,
                VisibilityTimeout=self._visibility_s,
            )
            if response is None:
                await asyncio.sleep(backoff_s(failures, max_s=PAUSE_S_MAX))
            failures = failures + 1 if response is None else 0
            for message in (response or {}).get("Messages", ()):
                self._messages.start(self._handle(message))

    async def _handle(self, message: Mapping[str, str]) -> None:
        handle = message["ReceiptHandle"]
        hide = partial(self._keep_hidden, handle)
        hiding = supervise(hide, "sqs-visibility", is_essential=False)
        try:
            await self._feeder.notify(message["Body"])
        except LokiError as error:
            _log.warning(
                "message stays in the queue", id=message["MessageId"], error=str(error)
            )
            return
        finally:
            await end_task(hiding)
        await self._call("delete_message", ReceiptHandle=handle)

    async def _keep_hidden(self, handle: str) -> None:
        """Keep other feeders from getting a message while we work on it."""
        while True:
            await asyncio.sleep(self._visibility_s / 3)
            await self._call(
                "change_message_visibility",
                ReceiptHandle=handle,
                VisibilityTimeout=self._visibility_s,
            )

    async def _call(self, name: str, **arguments: object) -> Mapping[str, Any] | None:
        """Return the response; None if the call failed, which is logged."""
        try:
            response = await in_own_thread(
                partial(self._request, name, arguments), name="feeder-sqs"
            )
        except (LokiError, ValueError) as error:
            self.error = str(error)
            self._feeder.metrics.errors.labels("sqs").inc()
            _log.warning("SQS call failed", call=name, error=self.error)
            return None
        self.error = ""
        return response

    def _request(self, name: str, arguments: Mapping[str, object]) -> Mapping[str, Any]:
        with aws_errors():
            self._client = self._client or _new_client(self._url, self._s3)
            return dict(getattr(self._client, name)(QueueUrl=self._url, **arguments))


def _new_client(queue_url: str, s3: S3Config) -> Any:
    url = urlsplit(queue_url)
    named = _REGION.search(url.netloc)
    session = session_of(s3, named[1] if named else s3.region)
    options = BotoConfig(
        retries={"total_max_attempts": 2, "mode": "standard"},
        max_pool_connections=MESSAGES_MAX + 1,
        connect_timeout=s3.http.connect_ns_max / NS_PER_S,
        read_timeout=WAIT_S + s3.http.silence_ns_max / NS_PER_S,
    )
    return client_of(
        session,
        "sqs",
        options,
        endpoint=f"{url.scheme}://{url.netloc}",
        region=session.region_name or FALLBACK_REGION,
        authorities=default_authorities(),
    )
