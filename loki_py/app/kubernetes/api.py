"""Send requests to the Kubernetes API as the pod's service account. Blocking."""

import os
from pathlib import Path

import msgspec
import urllib3

from loki_py.base.encoding.typed_json import decoder_of
from loki_py.client.pools import tls_context
from loki_py.cluster.transport.grpc_names import host_port

HOST_VARIABLE = "KUBERNETES_SERVICE_HOST"

REQUEST_S_MAX = 3.0
RETRIES_MAX = 2

ERRORS = OSError, ValueError, urllib3.exceptions.HTTPError
"""What a request may raise."""


def get[T](credentials: Path, path: str, kind: type[T]) -> T:
    found: T = decoder_of(kind).decode(request(credentials, "GET", path))
    return found


def request(credentials: Path, method: str, path: str, body: object = None) -> bytes:
    """Return the body of a successful response.

    Args:
        credentials: has the files `token`, `ca.crt` and `namespace`.
        path: `{namespace}` in it stands for the pod's.
    """
    namespace, token = (
        (credentials / name).read_text().strip() for name in ("namespace", "token")
    )
    port = int(os.environ.get("KUBERNETES_SERVICE_PORT", "443"))
    path = path.replace("{namespace}", namespace)
    tls = tls_context(str(credentials / "ca.crt"))
    with urllib3.PoolManager(ssl_context=tls) as pool:
        response = pool.request(
            method,
            f"https://{host_port(os.environ[HOST_VARIABLE], port)}{path}",
            body=None if body is None else msgspec.json.encode(body),
            headers={
                "Authorization": f"Bearer {token}",
                "Accept": "application/json",
                "Content-Type": "application/json",
            },
            timeout=urllib3.Timeout(total=REQUEST_S_MAX),
            retries=urllib3.Retry(
                RETRIES_MAX,
                allowed_methods={"GET"},
                status_forcelist=(429, 500, 502, 503, 504),
                backoff_factor=0.5,
                respect_retry_after_header=False,
            ),
            redirect=False,
        )
    if not 200 <= response.status < 300:
        raise OSError(f"{method} {path}: status {response.status}")
    return response.data
