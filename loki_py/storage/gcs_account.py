"""Choose the endpoint and the credentials for Google Cloud Storage.

obstore knows keys of service accounts, gcloud's logins and the metadata server. Other
credentials, such as those of workload identity federation, go through google-auth.
"""

import json
import os
from collections.abc import Callable, Mapping
from datetime import timedelta
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any

from loki_py.base.system.extras import require_extra
from loki_py.config.storage_schema import GcsAccount

if TYPE_CHECKING:
    from obstore.store import GCSStore

SCOPES = ["https://www.googleapis.com/auth/cloud-platform"]

_GCLOUD_FILE = "~/.config/gcloud/application_default_credentials.json"
_LOADERS = {
    "authorized_user": ("oauth2.credentials", "from_authorized_user_info"),
    "external_account": ("auth.identity_pool", "from_info"),
    "external_account_authorized_user": (
        "auth.external_account_authorized_user",
        "from_info",
    ),
    "impersonated_service_account": (
        "auth.impersonated_credentials",
        "from_impersonated_service_account_info",
    ),
}
"""For each `type` of credentials, the module below `google` and its constructor."""


def gcs_factory(
    account: GcsAccount, bucket: str, silence: timedelta
) -> "Callable[..., GCSStore]":
    """Return a function from obstore's client options to a client.

    Args:
        silence: how long a token service may send nothing.

    Raises: ConfigInvalid if a library is missing; ValueError for wrong credentials.
    """
    require_extra("gcs", "obstore", needed_by="Google Cloud Storage")
    from obstore.store import GCSStore  # noqa: PLC0415  # optional

    settings: Any = {}
    if account.endpoint:
        # Loki's endpoints end in the path of the JSON API; the XML API has none.
        settings["base_url"] = account.endpoint.rstrip("/").removesuffix("/storage/v1")
    text = account.service_account.get_secret_value() or _default_credentials()
    found, provider = json.loads(text or "{}"), None
    if not isinstance(found, dict):
        raise ValueError("the credentials are not a JSON object")  # noqa: TRY004
    if found.get("type", "service_account") != "service_account":
        provider = _provider_of(found, silence)
    elif found:
        settings["service_account_key"] = text
    return partial(GCSStore, bucket, config=settings, credential_provider=provider)


def _default_credentials() -> str:
    """Return the application default credentials; "" leaves the metadata server."""
    named = os.environ.get("GOOGLE_APPLICATION_CREDENTIALS")
    path = Path(named or _GCLOUD_FILE).expanduser()
    try:
        return path.read_text()
    except OSError as error:
        if named:
            raise ValueError(f"{path}: {error.strerror}") from None
        return ""


def _provider_of(found: Mapping[str, Any], silence: timedelta) -> Any:
    """Return a function that fetches access tokens."""
    kind = str(found["type"])
    if kind not in _LOADERS:
        raise ValueError(f"credentials of the type {kind!r} are not supported")
    require_extra("gcs", "google.auth", "requests", needed_by=f"a Google {kind}")
    # ruff: disable[PLC0415]
    from google.auth.credentials import with_scopes_if_required
    from google.auth.exceptions import GoogleAuthError
    from google.auth.transport.requests import Request
    from obstore.auth.google import GoogleCredentialProvider
    # ruff: enable[PLC0415]

    module, constructor = _LOADERS[kind]
    source = found.get("credential_source") or {}
    if "environment_id" in source:
        module = "auth.aws"
    elif "executable" in source:
        module = "auth.pluggable"
    load = getattr(import_module(f"google.{module}").Credentials, constructor)
    try:
        credentials = with_scopes_if_required(load(found), SCOPES)  # type: ignore[no-untyped-call]
    except (GoogleAuthError, KeyError, TypeError) as error:
        raise ValueError(f"the credentials are incomplete: {error}") from None
    request: Any = partial(Request(), timeout=silence.total_seconds())
    return GoogleCredentialProvider(credentials, request=request)
