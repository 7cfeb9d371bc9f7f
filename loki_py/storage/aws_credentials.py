"""AWS credentials that may appear, or be replaced, while the process runs.

A client of boto3 looks for credentials once. If a sidecar writes their file a moment
later, or rotates the keys in it, the client fails for good. Importing this module
imports boto3. Does I/O.
"""

import threading
import time
from collections.abc import Callable
from typing import Any

import boto3
import botocore.session
from botocore.credentials import (
    CredentialProvider,
    CredentialResolver,
    Credentials,
    RefreshableCredentials,
)
from botocore.exceptions import BotoCoreError, NoCredentialsError

from loki_py.config.storage_schema import S3Config

LOOKUP_S = 5.0
"""The pause between two lookups while credentials are missing, or are fixed keys."""


class FoundCredentials(Credentials):  # type: ignore[misc]
    """Looks for credentials when a request is signed; for any thread.

    Args:
        find: returns what a new session of botocore finds, or None.
    """

    def __init__(self, find: Callable[[], Any]) -> None:
        super().__init__("", "")
        self._find = find
        self._found: Any = None
        self._next_s = float("-inf")
        self._lock = threading.Lock()

    def get_frozen_credentials(self) -> Any:
        """Return the present keys. Raises: BotoCoreError."""
        if not isinstance(self._found, RefreshableCredentials):
            with self._lock:
                if time.monotonic() >= self._next_s:
                    self._look_up()
        if self._found is None:
            raise NoCredentialsError
        return self._found.get_frozen_credentials()

    def _look_up(self) -> None:
        """Keep the known keys while their file is missing or half written."""
        known = self._found
        try:
            found = self._find()
        except BotoCoreError:
            if known is None:
                raise
            found = None
        finally:
            self._next_s = time.monotonic() + LOOKUP_S
        if found is not None and (known is None or found.method == known.method):
            self._found = found


class _Provider(CredentialProvider):  # type: ignore[misc]
    def __init__(self, credentials: FoundCredentials) -> None:
        self.load = lambda: credentials


def session_of(config: S3Config, region: str) -> Any:
    """Return a session of boto3 with the configured keys, or else `FoundCredentials`.

    Raises: BotoCoreError.
    """
    if config.access_key_id:
        return boto3.session.Session(
            aws_access_key_id=config.access_key_id,
            aws_secret_access_key=config.secret_access_key.get_secret_value(),
            aws_session_token=config.session_token.get_secret_value() or None,
            region_name=region or None,
        )

    def find() -> Any:
        return boto3.session.Session(region_name=region or None).get_credentials()

    core = botocore.session.Session()
    resolver = CredentialResolver([_Provider(FoundCredentials(find))])
    core.register_component("credential_provider", resolver)
    return boto3.session.Session(botocore_session=core, region_name=region or None)
