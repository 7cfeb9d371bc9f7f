"""AWS credentials that may appear, or be replaced, while the process runs.

A boto3 client looks for credentials only once. If a sidecar writes the credentials file
shortly afterwards, or rotates the keys in the file, the client fails permanently.
Importing this module imports boto3. Does I/O.
"""

import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

import boto3
import botocore.session
from botocore.config import Config as BotoConfig
from botocore.credentials import (
    CredentialProvider,
    CredentialResolver,
    Credentials,
)
from botocore.exceptions import BotoCoreError, NoCredentialsError

from loki_py.base.time_units import NS_PER_S
from loki_py.config.storage_schema import S3Config, S3HttpConfig
from loki_py.storage.s3.aws_clients import default_authorities

LOOKUP_S = 5.0
"""Minimum time between lookups of credentials that are missing or come from a file."""

_FILE_METHODS = frozenset({"shared-credentials-file", "config-file"})


class FoundCredentials(Credentials):  # type: ignore[misc]
    """Looks for credentials when a request is signed. Thread-safe.

    Once credentials are found, the search is not repeated. Credentials that came from a
    file are reloaded from that file.

    Args:
        new_session: returns a new session of botocore.
    """

    def __init__(self, new_session: Callable[[], Any]) -> None:
        super().__init__("", "")
        self._new_session = new_session
        self._found: Any = None
        self._file: Any = None  # the provider, if the credentials came from a file
        self._next_s = float("-inf")
        self._lock = threading.Lock()

    def get_frozen_credentials(self) -> Any:
        """Return the current access keys. Raises: BotoCoreError."""
        with self._lock:
            if time.monotonic() >= self._next_s:
                try:
                    self._look_up()
                finally:
                    self._next_s = time.monotonic() + LOOKUP_S
        if self._found is None:
            raise NoCredentialsError
        return self._found.get_frozen_credentials()

    def _look_up(self) -> None:
        if self._found is None:
            session = self._new_session()
            self._found = found = session.get_credentials()
            if found is not None and found.method in _FILE_METHODS:
                providers = session.get_component("credential_provider")
                self._file = providers.get_provider(found.method)
        elif self._file is not None:
            # The known keys stay while the file is missing or half written.
            with suppress(BotoCoreError):
                self._found = self._file.load() or self._found


class _Provider(CredentialProvider):  # type: ignore[misc]
    def __init__(self, credentials: FoundCredentials) -> None:
        self.load = lambda: credentials


def credentials_session(http: S3HttpConfig, region: str, profile: str = "") -> Any:
    """Return a session of botocore that asks a token service once, with timeouts.

    By default, it would wait five times for a minute.
    """
    session = botocore.session.Session(profile=profile or None)
    if region:
        session.set_config_variable("region", region)
    if not session.get_config_variable("ca_bundle"):
        session.set_config_variable("ca_bundle", default_authorities())
    session.set_default_client_config(
        BotoConfig(
            connect_timeout=http.connect_ns_max / NS_PER_S,
            read_timeout=http.silence_ns_max / NS_PER_S,
            retries={"total_max_attempts": 1},
        )
    )
    return session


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

    new_session = partial(credentials_session, config.http, region)
    core = botocore.session.Session()
    resolver = CredentialResolver([_Provider(FoundCredentials(new_session))])
    core.register_component("credential_provider", resolver)
    return boto3.session.Session(botocore_session=core, region_name=region or None)
