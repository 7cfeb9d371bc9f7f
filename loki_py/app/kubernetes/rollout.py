"""Replace the outdated pods of StatefulSets, without taking a quorum down. Blocking.

Kubernetes' own rolling update of a `Parallel` StatefulSet ignores unready pods of a
lower ordinal, other StatefulSets and disruption budgets. So the chart uses `OnDelete`,
and runs this loop.
"""

import os
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlencode

import msgspec

from loki_py.app.kubernetes import api
from loki_py.app.kubernetes.replacement import Pod, next_to_replace
from loki_py.base.runtime.logs import logger_of
from loki_py.errors import ConfigInvalid

CHECK_S = 2.0

_PODS = "/api/v1/namespaces/{namespace}/pods"
_STATEFUL_SETS = "/apis/apps/v1/namespaces/{namespace}/statefulsets"

_log = logger_of("rollout")


class _Metadata(msgspec.Struct, rename="camel"):
    name: str
    uid: str
    generation: int = 0
    labels: dict[str, str] = {}
    deletion_timestamp: str | None = None


class _Selector(msgspec.Struct, rename="camel"):
    match_labels: dict[str, str]


class _SetSpec(msgspec.Struct):
    selector: _Selector
    replicas: int = 0


class _SetStatus(msgspec.Struct, rename="camel"):
    observed_generation: int = 0
    update_revision: str = ""


class _StatefulSet(msgspec.Struct):
    metadata: _Metadata
    spec: _SetSpec
    status: _SetStatus


class _Condition(msgspec.Struct, frozen=True):
    type: str
    status: str


class _PodStatus(msgspec.Struct):
    conditions: list[_Condition] = []


class _Pod(msgspec.Struct):
    metadata: _Metadata
    status: _PodStatus


class _Pods(msgspec.Struct):
    items: list[_Pod]


@dataclass
class Rollout:
    """The StatefulSets of one quorum, such as the writers of all zones."""

    names: Sequence[str]
    credentials: Path
    monotonic_s: Callable[[], float] = time.monotonic
    _since_s: dict[tuple[str, bool], float] = field(default_factory=dict)
    _logged: str = ""

    def step(self) -> None:
        """Stop one outdated pod, if that is safe now."""
        try:
            self._log_once(self._replace_next())
        except api.ERRORS as error:
            self._log_once(str(error))

    def _replace_next(self) -> str:
        """Return what the rollout waits for; "" if nothing."""
        paths = (f"{_STATEFUL_SETS}/{name}" for name in self.names)
        sets = [api.get(self.credentials, path, _StatefulSet) for path in paths]
        if any(s.status.observed_generation < s.metadata.generation for s in sets):
            return "Kubernetes has not applied the change yet"
        pods = [pod for each in sets for pod in self._pods_of(each)]
        self._since_s = {
            (pod.uid, pod.is_ready): self._since_s[pod.uid, pod.is_ready]
            for pod in pods
        }
        wanted = {
            f"{s.metadata.name}-{n}" for s in sets for n in range(s.spec.replicas)
        }
        if pod := next_to_replace(pods, wanted):
            self._stop(pod)
            return ""
        away = wanted - {pod.name for pod in pods if pod.is_ready}
        is_waiting = away and any(pod.is_outdated for pod in pods)
        return f"not ready: {', '.join(sorted(away))}" if is_waiting else ""

    def _pods_of(self, stateful_set: _StatefulSet) -> list[Pod]:
        labels = stateful_set.spec.selector.match_labels.items()
        query = urlencode({"labelSelector": ",".join(map("=".join, labels))})
        pods, now_s = [], self.monotonic_s()
        for pod in api.get(self.credentials, f"{_PODS}?{query}", _Pods).items:
            own = pod.metadata
            is_ready = _Condition("Ready", "True") in pod.status.conditions
            revision = own.labels.get("controller-revision-hash")
            pods.append(
                Pod(
                    own.name,
                    own.uid,
                    is_outdated=revision != stateful_set.status.update_revision,
                    is_ready=is_ready,
                    is_terminating=own.deletion_timestamp is not None,
                    unchanged_s=now_s
                    - self._since_s.setdefault((own.uid, is_ready), now_s),
                )
            )
        return pods

    def _stop(self, pod: Pod) -> None:
        path, options = f"{_PODS}/{pod.name}", {"preconditions": {"uid": pod.uid}}
        if pod.is_ready:  # the disruption budget then also counts a drain beside us
            eviction = {
                "apiVersion": "policy/v1",
                "kind": "Eviction",
                "metadata": {"name": pod.name},
                "deleteOptions": options,
            }
            api.request(self.credentials, "POST", f"{path}/eviction", eviction)
        else:
            api.request(self.credentials, "DELETE", path, options)
        _log.info("pod replaced", pod=pod.name)

    def _log_once(self, reason: str) -> None:
        if reason and reason != self._logged:
            _log.warning("the rollout waits", sets=",".join(self.names), reason=reason)
        self._logged = reason


def roll_out_forever(quorums: Sequence[Sequence[str]], credentials: Path) -> None:
    """Raises: ConfigInvalid outside Kubernetes."""
    if not os.environ.get(api.HOST_VARIABLE):
        raise ConfigInvalid(f"{api.HOST_VARIABLE} is not set; this runs only in a pod")
    rollouts = [Rollout(names, credentials) for names in quorums]
    while True:
        for each in rollouts:
            each.step()
        time.sleep(CHECK_S)
