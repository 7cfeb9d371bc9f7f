"""The chart on a real API server with its controllers. No node runs the pods."""

import contextlib
import json
import subprocess
import time

import httpx
import pytest
from chart_cases import CLUSTER, SCALABLE, VALUE_SETS, ZONES, each_set, of_kind
from fakes.certificates import Authority
from fakes.etcd_server import EtcdServer
from fakes.releases import RELEASED, extract
from fakes.required import require
from fakes.waiting import until
from helm_program import FOLDER, HelmFailed, helm, merged

from launcher.ports import free_port
from launcher.programs import start_listening
from loki_py.app.kubernetes.rollout import Rollout
from loki_py.app.kubernetes.scale import is_scaled_away
from loki_py.base.runtime.clock import ManualClock
from loki_py.base.time_units import NS_PER_S
from loki_py.client.pools import tls_context
from loki_py.config.schema import StatefulSetConfig

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(600)]

TOKEN = "token-of-the-test"
WAIT_S_MAX = 120
CONTROLLERS = (
    "statefulset,deployment,replicaset,garbagecollector,serviceaccount,disruption"
)
PODS = "/api/v1/namespaces/obs/pods"
CLAIMS = "/api/v1/namespaces/obs/persistentvolumeclaims"
RESTRICTED = {"pod-security.kubernetes.io/enforce": "restricted"}
SERVICE_MONITORS = {
    "metadata": {"name": "servicemonitors.monitoring.coreos.com"},
    "spec": {
        "group": "monitoring.coreos.com",
        "scope": "Namespaced",
        "names": {"kind": "ServiceMonitor", "plural": "servicemonitors"},
        "versions": [
            {
                "name": "v1",
                "served": True,
                "storage": True,
                "schema": {
                    "openAPIV3Schema": {
                        "type": "object",
                        "x-kubernetes-preserve-unknown-fields": True,
                    }
                },
            }
        ],
    },
}
"""A stub of the Prometheus operator's CRD; it accepts any content."""


class Kubernetes:
    def __init__(self, api, kubeconfig, authority):
        self.api, self.kubeconfig, self.authority = api, kubeconfig, authority

    def helm(self, verb, release, values, chart=FOLDER):
        helm(verb, release, chart, values=values, kubeconfig=self.kubeconfig)

    def act_as(self, account, folder, monkeypatch):
        """Give this process the credentials and variables of a pod."""
        path = f"/api/v1/namespaces/obs/serviceaccounts/{account}/token"
        token = self.api.post(path, json={"spec": {}}).json()["status"]["token"]
        (folder / "token").write_text(token)
        (folder / "namespace").write_text("obs")
        (folder / "ca.crt").write_bytes(self.authority.file.read_bytes())
        monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "localhost")
        monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(self.api.base_url.port))

    def set_ready(self, pod, *, is_ready):
        condition = {"type": "Ready", "status": str(is_ready)}
        self.api.patch(
            f"{PODS}/{pod}/status",
            json={"status": {"phase": "Running", "conditions": [condition]}},
            headers={"Content-Type": "application/merge-patch+json"},
        ).raise_for_status()

    def create(self, path, item):
        self.api.post(path, json=item).raise_for_status()

    def pods(self, release):
        """Return a dict from UID to metadata for the release's pods."""
        params = {"labelSelector": f"app.kubernetes.io/instance={release}"}
        items = self.api.get(PODS, params=params).json()["items"]
        return {item["metadata"]["uid"]: item["metadata"] for item in items}


@pytest.fixture(scope="module")
def kubernetes(tmp_path_factory):
    folder, port = tmp_path_factory.mktemp("kubernetes"), free_port()
    url, authority = f"https://localhost:{port}", Authority(folder)
    certificate, key = authority.issue("api")
    (folder / "tokens").write_text(f"{TOKEN},admin,1,system:masters\n")
    kubeconfig = folder / "kubeconfig"
    cluster = {"server": url, "certificate-authority": str(authority.file)}
    settings = {
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    kubeconfig.write_text(json.dumps(settings))
    etcd = EtcdServer(folder)
    with contextlib.ExitStack() as stack:
        etcd.start()
        stack.callback(etcd.stop)
        api_server = [
            require("kube-apiserver"),
            f"--etcd-servers=http://{etcd.endpoint}",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",  # the reconciler refuses loopback IPs
            f"--secure-port={port}",
            f"--tls-cert-file={certificate}",
            f"--tls-private-key-file={key}",
            f"--token-auth-file={folder}/tokens",
            "--authorization-mode=RBAC",
            f"--service-account-issuer={url}",
            f"--service-account-key-file={certificate}",
            f"--service-account-signing-key-file={key}",
            "--service-cluster-ip-range=10.0.0.0/24",
        ]
        stack.callback(
            stack.enter_context(start_listening(lambda: (api_server, port))).kill
        )
        api = httpx.Client(
            base_url=url,
            headers={"Authorization": f"Bearer {TOKEN}"},
            verify=tls_context(authority.file),
            trust_env=False,
            timeout=WAIT_S_MAX,
        )
        stack.enter_context(api)
        until(lambda: api.get("/readyz").is_success, "the API server is not ready")
        controllers = [
            require("kube-controller-manager"),
            f"--kubeconfig={kubeconfig}",
            f"--controllers={CONTROLLERS}",
            "--leader-elect=false",
            "--secure-port=0",
        ]
        process = subprocess.Popen(controllers, stderr=subprocess.DEVNULL)
        stack.callback(stack.enter_context(process).kill)
        yield prepared(Kubernetes(api, kubeconfig, authority))


def prepared(kubernetes):
    """Create the namespace and the objects that the values refer to."""
    for path, item in {
        "/apis/apiextensions.k8s.io/v1/customresourcedefinitions": SERVICE_MONITORS,
        "/api/v1/namespaces": {"metadata": {"name": "obs", "labels": RESTRICTED}},
        "/api/v1/namespaces/obs/serviceaccounts": {"metadata": {"name": "given"}},
    }.items():
        kubernetes.create(path, item)
    return kubernetes


def pods_count(name):
    workloads = of_kind(name, "StatefulSet", "Deployment")
    return sum(item["spec"].get("replicas", 1) for item in workloads)


@each_set
def test_every_pod_is_created(kubernetes, name):
    kubernetes.helm("install", name, VALUE_SETS[name])

    until(lambda: len(kubernetes.pods(name)) == pods_count(name), "pods are missing")


def test_readme_steps_for_growing_a_volume_keep_the_pods(kubernetes):
    larger = merged(SCALABLE, {"write": {"persistence": {"size": "100Gi"}}})
    writers = "/apis/apps/v1/namespaces/obs/statefulsets/grown-loki-py-write"
    kubernetes.helm("install", "grown", SCALABLE)
    until(lambda: len(kubernetes.pods("grown")) == pods_count("scalable"), "no pods")
    before = kubernetes.pods("grown")
    with pytest.raises(HelmFailed, match="updates to statefulset spec"):
        kubernetes.helm("upgrade", "grown", larger)

    kubernetes.api.delete(writers, params={"propagationPolicy": "Orphan"})
    until(lambda: kubernetes.api.get(writers).status_code == 404, "it is not deleted")
    kubernetes.helm("upgrade", "grown", larger)

    def status():
        return kubernetes.api.get(writers).json()["status"]

    until(lambda: status().get("updatedReplicas") == 3, "the pods are not adopted")
    assert kubernetes.pods("grown").keys() == before.keys()
    selector = "app.kubernetes.io/instance=grown,app.kubernetes.io/component=write"
    claims = kubernetes.api.get(CLAIMS, params={"labelSelector": selector}).json()
    assert [claim["metadata"]["name"] for claim in claims["items"]] == [
        f"data-grown-loki-py-write-{number}" for number in range(3)
    ]


@pytest.mark.parametrize("zones", [[], ZONES], ids=["plain", "zones"])
@pytest.mark.parametrize("part", ["write", "singleBinary"])
def test_only_the_pods_that_a_scale_down_removes_detect_the_scale_down(
    kubernetes, tmp_path, monkeypatch, part, zones
):
    """On SIGTERM, an ingester asks Kubernetes whether it is being scaled away.

    The test runs that check on behalf of each pod, with its service account's token.
    """
    release = f"fewer-{part.lower()}-{len(zones)}"
    base = merged(SCALABLE if part == "write" else CLUSTER, {"ring": {"zones": zones}})
    many, few = (2, 1) if zones else (5, 3)

    def writers():
        found = kubernetes.pods(release).items()
        kinds = {"write", "single-binary"}
        return {
            uid: pod["name"]
            for uid, pod in found
            if pod["labels"]["app.kubernetes.io/component"] in kinds
        }

    kubernetes.helm("install", release, merged(base, {part: {"replicas": many}}))
    until(lambda: len(writers()) == many * (len(zones) or 1), "pods are missing")
    before = writers()
    kubernetes.act_as(f"{release}-loki-py", tmp_path, monkeypatch)

    def leaves(pod):
        name = pod.rpartition("-")[0]
        config = StatefulSetConfig(name=name, credentials_directory=str(tmp_path))
        return is_scaled_away(config, pod)

    assert not any(map(leaves, before.values()))
    kubernetes.helm("upgrade", release, merged(base, {part: {"replicas": few}}))
    until(lambda: len(writers()) == 3, "no pod is deleted")

    assert writers() == {uid: pod for uid, pod in before.items() if not leaves(pod)}


@pytest.mark.parametrize(
    ("component", "zones"), [("write", []), ("write", ZONES), ("etcd", [])]
)
def test_upgrade_from_the_last_release_never_stops_a_second_pod(
    kubernetes, tmp_path, monkeypatch, component, zones
):
    """The test takes the part of the nodes, and runs the rollout with its Role."""
    release = f"rolled-{component}-{len(zones)}"
    values = merged(SCALABLE, {"ring": {"zones": zones}, "etcd": {"replicas": 3}})
    values = merged(values, {"write": {"replicas": 1 if zones else 3}})
    changed = {"resources": {"limits": {"memory": "7Gi"}}}

    def pods():
        found = kubernetes.pods(release).items()
        return {
            pod["name"]: uid
            for uid, pod in found
            if pod["labels"]["app.kubernetes.io/component"] == component
        }

    def run(steps_count):
        """Return the pods that have been replaced."""
        for _ in range(steps_count):
            rollout.step()
            clock.advance(5 * NS_PER_S)
            time.sleep(0.2)
        until(lambda: len(pods()) == 3, "a pod is not created again")
        return [name for name, uid in sorted(pods().items()) if uid != before[name]]

    extract(RELEASED, tmp_path, "helm")
    kubernetes.helm("install", release, values, tmp_path / "helm" / "loki-py")
    until(lambda: len(pods()) == 3, "pods are missing")
    first, second, third = sorted(before := pods())
    for pod in before:
        kubernetes.set_ready(pod, is_ready=pod != first)
    kubernetes.helm("upgrade", release, merged(values, {component: changed}))
    kubernetes.act_as(f"{release}-loki-py-rollout", tmp_path, monkeypatch)
    sets = sorted({pod.rpartition("-")[0] for pod in before})
    clock = ManualClock()
    rollout = Rollout(sets, tmp_path, lambda: clock.monotonic_ns() / NS_PER_S)

    assert run(10) == []
    # The first goes once it has been down for a minute.
    for replaced in ([first], [first, third], [first, second, third]):
        until(lambda r=replaced: run(2) == r, "no pod is replaced", seconds=180)
        assert run(20) == replaced
        for pod in replaced:
            kubernetes.set_ready(pod, is_ready=True)
