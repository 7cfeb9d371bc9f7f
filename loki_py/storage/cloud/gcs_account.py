"""Choose the endpoint and the credentials for Google Cloud Storage.

google-auth fetches the tokens, both for obstore and for `gcs_requests`.
"""

import json
import os
import threading
import weakref
from collections.abc import Callable, Mapping
from datetime import UTC
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any

from loki_py.base.system.authorities import authorities_file_with
from loki_py.base.system.extras import require_extra
from loki_py.base.system.file_errors import described
from loki_py.client.pools import tls_context
from loki_py.config.storage_schema import GcsAccount
from loki_py.storage.evidence import Reply

if TYPE_CHECKING:
    from obstore.store import GCSStore

SCOPES = ["https://www.googleapis.com/auth/cloud-platform"]

DEFAULT_URL = "https://storage.googleapis.com"

HOSTS_MAX = 10
CONNECTIONS_MAX = 32
"""How many connections are kept open for our own requests."""

_FILE_VARIABLES = (
    "GOOGLE_SERVICE_ACCOUNT",
    "GOOGLE_SERVICE_ACCOUNT_PATH",
    "GOOGLE_APPLICATION_CREDENTIALS",
)
_YES = frozenset({"1", "on", "true", "y", "yes"})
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


class GcsAccess:
    """The endpoint and the tokens of an account. Blocking; thread-safe.

    Args:
        silence_s: how long the endpoint or a token service may send nothing.

    Raises: ConfigInvalid if a library is missing; ValueError for wrong credentials.
    """

    def __init__(self, account: GcsAccount, silence_s: float) -> None:
        modules = "obstore", "google.auth", "requests"
        require_extra("gcs", *modules, needed_by="Google Cloud Storage")
        text = account.service_account.get_secret_value() or _default_credentials()
        found = json.loads(text or "{}")
        if not isinstance(found, dict):
            raise ValueError("the credentials are not a JSON object")  # noqa: TRY004
        url = account.endpoint or os.environ.get("GOOGLE_BASE_URL")
        url = str(url or found.get("gcs_base_url") or DEFAULT_URL)
        # Loki's endpoints end in the path of the JSON API; the XML API has none.
        self._url = url.rstrip("/").removesuffix("/storage/v1")
        self._credentials = _credentials_of(found)
        self._lock = threading.Lock()
        requests = import_module("requests")
        own = os.environ.get("REQUESTS_CA_BUNDLE") or os.environ.get("CURL_CA_BUNDLE")
        authorities = authorities_file_with(own or requests.certs.where())
        self._options = {"timeout": silence_s, "verify": authorities}
        self._tls = tls_context(authorities)
        self._session = self._new_session()
        weakref.finalize(self, self._session.close)

    def _new_session(self) -> Any:
        requests = import_module("requests")
        session, adapter = requests.Session(), requests.adapters.HTTPAdapter()
        adapter.init_poolmanager(HOSTS_MAX, CONNECTIONS_MAX, ssl_context=self._tls)
        for scheme in ("http://", "https://"):
            session.mount(scheme, adapter)
        return session

    def factory(self, bucket: str) -> Callable[..., GCSStore]:
        """Return a function from obstore's client options to a client."""
        from obstore.store import GCSStore  # noqa: PLC0415  # optional

        is_anonymous = self._credentials is None
        settings: Any = {"base_url": self._url, "skip_signature": is_anonymous}
        return partial(
            GCSStore, bucket, config=settings, credential_provider=self._token
        )

    def send(self, method: str, path: str) -> Reply:
        """Send a request without a body. Raises: OSError."""
        headers = {"User-Agent": "loki_py"}
        if token := self._token()["token"]:
            headers["Authorization"] = f"Bearer {token}"
        response = self._session.request(
            method,
            f"{self._url}/{path}",
            headers=headers,
            auth=lambda request: request,  # or a login of ~/.netrc replaces the token
            allow_redirects=False,
            **self._options,
        )
        return Reply(response.status_code, response.headers, response.content)

    def _token(self) -> Any:
        """Return a valid token, as obstore takes it. Raises: OSError."""
        # ruff: disable[PLC0415]
        from google.auth.exceptions import GoogleAuthError
        from google.auth.transport.requests import Request
        # ruff: enable[PLC0415]

        if (credentials := self._credentials) is None:
            return {"token": "", "expires_at": None}
        with self._lock:
            try:
                if not credentials.valid:
                    request = Request(self._new_session())  # it closes its session
                    credentials.refresh(partial(request, **self._options))
            except GoogleAuthError as error:
                raise ConnectionError(f"no token: {error}") from error
            token, expiry = credentials.token, credentials.expiry
        return {
            "token": token.decode() if isinstance(token, bytes) else token,
            "expires_at": expiry and expiry.replace(tzinfo=UTC),
        }


def _default_credentials() -> str:
    """Return the application default credentials; "" leaves the metadata server."""
    if key := os.environ.get("GOOGLE_SERVICE_ACCOUNT_KEY"):
        return key
    named = next(filter(None, map(os.environ.get, _FILE_VARIABLES)), "")
    path = Path(named or _GCLOUD_FILE).expanduser()
    try:
        return path.read_text()
    except OSError as error:
        if named:
            raise ValueError(described(error)) from None
        return ""


def _credentials_of(found: Mapping[str, Any]) -> Any:
    """Return google-auth's credentials; None if requests are anonymous."""
    from google.auth.exceptions import GoogleAuthError  # noqa: PLC0415  # optional

    is_skipped = os.environ.get("GOOGLE_SKIP_SIGNATURE", "").lower() in _YES
    if is_skipped or found.get("disable_oauth"):
        return None
    if token := os.environ.get("GOOGLE_BEARER_TOKEN"):
        return _class_in("oauth2.credentials")(token)
    try:
        return _load(found) if found else _class_in("auth.compute_engine")()
    except (GoogleAuthError, KeyError, TypeError) as error:
        raise ValueError(f"the credentials are incomplete: {error}") from None


def _load(found: Mapping[str, Any]) -> Any:
    from google.auth.credentials import with_scopes_if_required  # noqa: PLC0415

    kind = str(found.get("type", "service_account"))
    if kind == "service_account":  # its key signs tokens, so no service is asked
        return _class_in("auth.jwt").from_service_account_info(
            found, audience=None, additional_claims={"scope": " ".join(SCOPES)}
        )
    if kind not in _LOADERS:
        raise ValueError(f"credentials of the type {kind!r} are not supported")
    module, constructor = _LOADERS[kind]
    source = found.get("credential_source") or {}
    if "environment_id" in source:
        module = "auth.aws"
    elif "executable" in source:
        module = "auth.pluggable"
    loaded = getattr(_class_in(module), constructor)(found)
    return with_scopes_if_required(loaded, SCOPES)  # type: ignore[no-untyped-call]


def _class_in(module: str) -> Any:
    return import_module(f"google.{module}").Credentials
