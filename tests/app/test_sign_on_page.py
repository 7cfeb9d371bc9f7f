"""The settings of docs/operate/single-sign-on.md, with the real providers."""

import contextlib
import re
import ssl
import time
from pathlib import Path

import httpx
import pytest
import yaml
from fakes.certificates import Authority
from fakes.etcd_server import EtcdServer
from fakes.identity_provider import IdentityProvider, bearer, running_store
from fakes.oidc_provider import CLIENT_ID, CLIENT_SECRET, OidcProvider
from fakes.required import require
from fakes.waiting import WAIT_S_MAX, until

from launcher.ports import free_port
from launcher.programs import start_listening

PAGE = (Path(__file__).parents[2] / "docs/operate/single-sign-on.md").read_text()
SETTINGS, STORE_VOLUMES, AGENT_VOLUMES = re.findall(
    r"```ya?ml\n(.*?)```", PAGE, re.DOTALL
)
ADMIN = "token-of-the-test"
ACCOUNTS = {
    "ada": {
        "groups": ["/payments"],
        "email": "ada@example.com",
        "email_verified": True,
    },
    "bob": {"groups": ["payments"], "email": "bob@example.com"},
}


def settings_of(folder, *, provider, cluster):
    """Return the page's settings, with the test's addresses, secrets and paths."""
    text = SETTINGS
    for given, own in {
        "https://login.example.com/realms/company": provider,
        "https://kubernetes.default.svc.cluster.local": cluster,
        "/var/run/secrets/kubernetes.io/serviceaccount": folder,
        "/var/log/loki-py": folder,
        "logs.example.com": "logs.test",
        "0.0.0.0": "127.0.0.1",
        "client_id: loki-py": f"client_id: {CLIENT_ID}",
        "${LOGIN_CLIENT_SECRET}": CLIENT_SECRET,
        "${LOGIN_COOKIE_SECRET}": "c" * 32,
        "…": "0" * 60,
    }.items():
        assert given in text
        text = text.replace(given, str(own))
    return yaml.safe_load(text)


async def log_in(store, user):
    url = (await store.get("/session/login")).headers["location"]
    async with httpx.AsyncClient(trust_env=False, timeout=WAIT_S_MAX) as browser:
        form = (await browser.get(url)).next_request.url
        resume = (await browser.post(form, data={"user": user})).headers["location"]
        callback = (await browser.get(resume)).headers["location"]
    return await store.get(callback)


@pytest.mark.nightly
async def test_claims_that_a_provider_gives_only_at_userinfo_give_roles(tmp_path):
    with OidcProvider("https://logs.test/session/callback", ACCOUNTS) as provider:
        unused = f"https://localhost:{free_port()}"
        settings = settings_of(tmp_path, provider=provider.issuer, cluster=unused)
        async with running_store(tmp_path, settings) as store:
            refused = await log_in(store, "bob")
            await log_in(store, "ada")
            session = (await store.get("/session")).json()

    assert session["roles"] == ["payments", "employees"]
    assert "email needs email_verified to be true; groups is payments" in refused.text


@pytest.fixture
def kubernetes(tmp_path):
    """A client of an API server, whose authority is in `ca.crt`."""
    port, etcd, authority = free_port(), EtcdServer(tmp_path), Authority(tmp_path)
    url, (certificate, key) = f"https://localhost:{port}", authority.issue("api")
    (tmp_path / "ca.crt").write_bytes(authority.file.read_bytes())
    (tmp_path / "users").write_text(f"{ADMIN},admin,1,system:masters\n")
    program, tls = require("kube-apiserver"), ssl.create_default_context()
    tls.load_verify_locations(authority.file)
    tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
    with contextlib.ExitStack() as stack:
        etcd.start()
        stack.callback(etcd.stop)
        command = [
            program,
            f"--etcd-servers=http://{etcd.endpoint}",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--external-hostname=localhost",  # the host of its `jwks_uri`
            "--endpoint-reconciler-type=none",  # the reconciler refuses loopback IPs
            f"--secure-port={port}",
            f"--tls-cert-file={certificate}",
            f"--tls-private-key-file={key}",
            f"--token-auth-file={tmp_path}/users",
            "--authorization-mode=RBAC",
            f"--service-account-issuer={url}",
            f"--service-account-key-file={certificate}",
            f"--service-account-signing-key-file={key}",
            "--service-cluster-ip-range=10.0.0.0/24",
        ]
        process = stack.enter_context(start_listening(lambda: (command, port)))
        stack.callback(process.kill)
        api = httpx.Client(
            base_url=url, headers=bearer(ADMIN), verify=tls, trust_env=False, timeout=60
        )
        stack.enter_context(api)
        until(lambda: api.get("/readyz").is_success)
        yield api


def token_of(api, namespace, volumes):
    """Create a pod, and request the token of its first volume as a kubelet does."""

    def create(path, name, **more):
        item = {"metadata": {"name": name}, **more}
        return api.post(f"/api/v1/namespaces{path}", json=item).raise_for_status()

    create("", namespace)
    create(f"/{namespace}/serviceaccounts", "default")
    containers = [{"name": "main", "image": "none"}]
    spec = {"containers": containers, "volumes": volumes}
    pod = create(f"/{namespace}/pods", "pod", spec=spec).json()
    wanted = pod["spec"]["volumes"][0]["projected"]["sources"][0]["serviceAccountToken"]
    spec = {
        "audiences": [wanted["audience"]] if "audience" in wanted else [],
        "boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": "pod"},
    }
    path = f"/{namespace}/serviceaccounts/default/token"
    return create(path, "default", spec=spec).json()["status"]["token"]


@pytest.mark.nightly
@pytest.mark.timeout(300)
async def test_agent_pushes_with_the_token_of_its_service_account(kubernetes, tmp_path):
    own = token_of(kubernetes, "logs", yaml.safe_load(STORE_VOLUMES)["extraVolumes"])
    (tmp_path / "token").write_text(own)
    volumes = yaml.safe_load(AGENT_VOLUMES)["volumes"]
    tokens = [token_of(kubernetes, each, volumes) for each in ("monitoring", "shop")]
    values = [[str(time.time_ns()), "line"]]
    push = {"streams": [{"stream": {"a": "b"}, "values": values}]}

    with IdentityProvider() as provider:
        cluster = str(kubernetes.base_url).rstrip("/")
        settings = settings_of(tmp_path, provider=provider.issuer, cluster=cluster)
        async with running_store(tmp_path / "store", settings) as store:
            store.headers["X-Scope-OrgID"] = "prod"
            responses = [
                await store.post("/loki/api/v1/push", json=push, headers=bearer(each))
                for each in (*tokens, own)
            ]

    assert [each.status_code for each in responses] == [204, 403, 401]
    assert "Audience" in responses[2].text
