"""Ask Kubernetes whether a pod that is being stopped will be restarted. Blocking.

SIGTERM looks the same for a restart and for scaling down. Only the number of replicas
of the pod's StatefulSet tells them apart.
"""

import os
import re
from pathlib import Path

import msgspec

from loki_py.app.kubernetes import api
from loki_py.base.runtime.logs import logger_of
from loki_py.config.schema import StatefulSetConfig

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
    host = os.environ.get(api.HOST_VARIABLE)
    ordinal = re.search(r"-(\d+)$", pod_name)
    if not host or not ordinal:
        _log.warning("not a pod of a StatefulSet", name=config.name, instance=pod_name)
        return False
    path = f"/apis/apps/v1/namespaces/{{namespace}}/statefulsets/{config.name}/scale"
    try:
        replicas = api.get(
            Path(config.credentials_directory), path, _Scale
        ).spec.replicas
    except api.ERRORS as error:
        _log.warning(
            "replicas of the StatefulSet are unknown; leaving the ring permanently",
            name=config.name,
            error=str(error),
        )
        return True
    _log.info("StatefulSet read", name=config.name, replicas=replicas)
    return int(ordinal[1]) >= replicas
