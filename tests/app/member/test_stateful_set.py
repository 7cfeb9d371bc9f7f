"""A stopping pod distinguishes a scale-down from a restart, and flushes if in doubt."""

import pytest
from fakes.certificates import Authority
from fakes.kubernetes_api import KubernetesApi

from loki_py.app.kubernetes.scale import is_scaled_away
from loki_py.config.schema import StatefulSetConfig


@pytest.fixture
def api(tmp_path, monkeypatch):
    with KubernetesApi(tmp_path / "api", write=3, none=0) as api:
        for name, value in api.environment.items():
            monkeypatch.setenv(name, value)
        yield api


def leaves(api, pod):
    name = pod.rpartition("-")[0]
    config = StatefulSetConfig(name=name, credentials_directory=str(api.folder))
    return is_scaled_away(config, pod)


@pytest.mark.parametrize(
    ("pod", "expected"),
    [
        ("write-0", False),
        ("write-2", False),
        ("write-3", True),
        ("write-10", True),
        ("none-0", True),
        ("deleted-0", True),
        ("write-x", False),
    ],
)
def test_pod_beyond_the_replica_count_leaves_permanently(api, pod, expected):
    assert leaves(api, pod) is expected


def test_request_to_a_busy_api_server_is_retried(api):
    api.failures = [503]

    assert not leaves(api, "write-0")


@pytest.mark.parametrize("fault", ["forbidden", "no token", "other authority"])
def test_pod_leaves_permanently_if_the_api_request_fails(api, fault):
    if fault == "forbidden":
        api.failures = [403]
    elif fault == "no token":
        (api.folder / "token").unlink()
    else:
        Authority(api.folder, "other").file.rename(api.folder / "ca.crt")

    assert leaves(api, "write-0")


def test_stop_outside_kubernetes_is_a_restart(api, monkeypatch):
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST")

    assert not leaves(api, "write-9")
