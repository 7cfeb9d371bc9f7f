"""Ask Kubernetes whether a pod that is being stopped will be restarted. Blocking.

SIGTERM looks the same for a restart and for scaling down. Only the number of replicas
of the pod's StatefulSet tells them apart.
"""

import os
import re
from pathlib import Path

import msgspec
import urllib3

from loki_py.base.encoding.typed_json import decoder_of
from loki_py.base.runtime.logs import logger_of
from loki_py.cluster.transport.grpc_names import host_port
from loki_py.config.schema import StatefulSetConfig

REQUEST_S_MAX = 3.0
RETRIES_MAX = 2

_log = logger_of("server")


class _ScaleSpec(msgspec.Struct):
    replicas: int = 0  # Kubernetes omits the field if it is 0


class _Scale(msgspec.Struct):
    spec: _ScaleSpec


def is_scaled_away(config: StatefulSetConfig, pod_name: str) -> bool:
    """Return whether the pod's ordinal is beyond its StatefulSet's replica count.

    If so, the pod will not be restarted, and its ingester must flush. The result is
    also True if the request to Kubernetes fails: a needless flush costs a minute, but
    entries left on the volume of a removed pod cannot be queried.
    """
    host = os.environ.get("KUBERNETES_SERVICE_HOST")
    ordinal = re.search(r"-(\d+)$", pod_name)
    if not host or not ordinal:
        _log.warning("not a pod of a StatefulSet", name=config.name, instance=pod_name)
        return False
    try:
        port = int(os.environ.get("KUBERNETES_SERVICE_PORT", "443"))
        replicas = _replicas_of(config, host_port(host, port))
    except (OSError, ValueError, urllib3.exceptions.HTTPError) as error:
        _log.warning(
            "replicas of the StatefulSet are unknown; leaving the ring permanently",
            name=config.name,
            error=str(error),
        )
        return True
    _log.info("StatefulSet read", name=config.name, replicas=replicas)
    return int(ordinal[1]) >= replicas


def _replicas_of(config: StatefulSetConfig, address: str) -> int:
    folder = Path(config.credentials_directory)
    namespace, token = (
        (folder / n).read_text().strip() for n in ("namespace", "token")
    )
    path = f"/apis/apps/v1/namespaces/{namespace}/statefulsets/{config.name}/scale"
    with urllib3.PoolManager(ca_certs=str(folder / "ca.crt")) as pool:
        response = pool.request(
            "GET",
            f"https://{address}{path}",
            headers={"Authorization": f"Bearer {token}", "Accept": "application/json"},
            timeout=urllib3.Timeout(total=REQUEST_S_MAX),
            retries=urllib3.Retry(
                RETRIES_MAX,
                status_forcelist=(429, 500, 502, 503, 504),
                backoff_factor=0.5,
                respect_retry_after_header=False,
            ),
            redirect=False,
        )
    if response.status != 200:
        raise OSError(f"GET {path}: status {response.status}")
    return decoder_of(_Scale).decode(response.data).spec.replicas
