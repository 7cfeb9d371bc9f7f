"""While ingesters are absent, every read either fails or says that it is partial."""

import json
import time
from dataclasses import replace

import httpx
import pytest
from fakes.rigs.running_process import API, SECURED, running
from structlog.testing import capture_logs

from loki_py.api.auth.gates import PolicyUse, policy_use_of
from loki_py.app import wiring
from loki_py.cluster.protocols import WithWarnings
from loki_py.errors import EntriesMissing

WARNING = "partial response: ingesters n4 and n5 are absent"
OFFER = "allow_partial_response=true"
ALLOW = {"allow_partial_response": "true"}
ALLOWING = "limits_config.allow_partial_response=true"
LINES = '{app=~".+"}'
COUNT = f"sum(count_over_time({LINES}[1h]))"
NAMES = ("label", "label/{name}/values", "series")
READS = {
    **{
        f"{API}/{name}": {"query": LINES}
        for name in (
            *NAMES, "labels", "query_range", "export", "patterns",
            "index/stats", "index/volume", "index/volume_range",
            "detected_labels", "detected_fields", "detected_field/{name}/values",
            "insights/fields", "insights/patterns", "insights/changes",
        )
    },
    **{f"/api/prom/{name}": {"query": LINES} for name in (*NAMES, "query")},
    f"{API}/query": {"query": COUNT},
    f"{API}/index/shards": {"query": LINES, "targetBytesPerShard": "1MB"},
    f"{API}/insights/trace": {"query": LINES, "id": "0af7651916cd43dd"},
}  # fmt: skip


class Ring:
    """The ingester of a single process, as if two more were absent."""

    def __init__(self, ingesters, *, allows_partial):
        self._ingesters, self._allows_partial = ingesters, allows_partial

    def _warnings(self):
        if not self._allows_partial:
            raise EntriesMissing("too many ingesters are absent")
        return (WARNING,)

    async def select(self, *given):
        found = await self._ingesters.source.select(*given)
        return replace(found, missing=self._warnings())

    async def series(self, *given, **named):
        found, _ = await self._ingesters.source.series(*given, **named)
        return WithWarnings(found, self._warnings())

    async def labels(self, *given, **named):
        found, _ = await self._ingesters.source.labels(*given, **named)
        return WithWarnings(found, self._warnings())


@pytest.fixture
def absent(monkeypatch):
    """Make the processes of this test read a `Ring`; yield their querier backends."""
    ingesters_of, component_of = wiring.ingesters_of, wiring.querier_component
    real, backends = [], []

    def strict(*given, **named):
        real.append(ingesters_of(*given, **named))
        ring = Ring(real[-1], allows_partial=False)
        return replace(real[-1], source=ring)

    def with_view(*given, **named):
        component = component_of(*given, **named)
        view = Ring(real[-1], allows_partial=True)
        backends.append(replace(component.backend, partial_source=view))
        return replace(component, backend=backends[-1])

    monkeypatch.setattr(wiring, "ingesters_of", strict)
    monkeypatch.setattr(wiring, "querier_component", with_view)
    with capture_logs():  # rendering the tracebacks of failed requests is slow
        yield backends


async def push(client, app="shop", **headers):
    stream = {"stream": {"app": app}, "values": [[str(time.time_ns()), "a=1"]]}
    body = {"streams": [stream]}
    assert (await client.post(f"{API}/push", json=body, headers=headers)).is_success


def outcome_of(response: httpx.Response):
    if response.status_code == 500:
        return "offered" if OFFER in response.text else "refused"
    assert response.status_code == 200, response.text
    warnings = response.headers.get("x-export-warnings")
    warnings = json.loads(warnings) if warnings else response.json().get("warnings", ())
    return "partial" if WARNING in warnings else "unmarked"


@pytest.mark.usefixtures("absent")
async def test_every_read_offers_a_partial_response_and_marks_it(tmp_path):
    async with running(tmp_path, "pattern_ingester.enabled=true") as client:
        await push(client)
        paths = (await client.get("/openapi.json")).json()["paths"]
        for template, params in READS.items():
            path = template.format(name="app")
            responses = [
                await client.get(path, params=params),
                await client.get(path, params=params | ALLOW),
                await client.post(path, data=params | ALLOW),
                await client.get(path, params=params),
            ]
            expected = ["offered", "partial", "partial", "offered"]
            assert [*map(outcome_of, responses)] == expected, path

    described = {p for p in paths if "allow_partial_response" in json.dumps(paths[p])}
    reading = {path for path in paths if policy_use_of(path) is PolicyUse.FILTERS}
    assert described == READS.keys() == reading - {f"{API}/tail", "/api/prom/tail"}


@pytest.mark.usefixtures("absent")
async def test_the_limit_yields_to_the_parameter_to_alerts_and_to_other_tenants(
    tmp_path,
):
    limits = {"overrides": {t: {"allow_partial_response": True} for t in "ab"}}
    (tmp_path / "runtime.yaml").write_text(json.dumps(limits))
    settings = ["auth_enabled=true", "querier.multi_tenant_queries_enabled=true"]
    settings.append(f"runtime_config.file={tmp_path / 'runtime.yaml'}")
    async with running(tmp_path / "data", *settings) as client:
        for tenant, value, headers, expected in (
            ("a", "", {}, "partial"),
            ("a|b", "", {}, "partial"),
            ("c", "", {}, "offered"),
            ("a|c", "", {}, "offered"),
            ("a|c", "1", {}, "partial"),
            ("a", "false", {}, "refused"),
            ("a", "", {"FromAlert": "true"}, "refused"),
        ):
            response = await client.get(
                f"{API}/query",
                params={"query": COUNT, "allow_partial_response": value},
                headers={"X-Scope-OrgID": tenant, **headers},
            )
            assert outcome_of(response) == expected, (tenant, value, headers)


async def test_rules_and_tails_fail_whatever_is_allowed(tmp_path, absent):
    group = {"name": "g", "rules": [{"alert": "A", "expr": f"{COUNT} > 0"}]}
    async with running(tmp_path, ALLOWING) as client:
        await push(client)
        trial = await client.post(f"{API}/test_rules", params=ALLOW, json=group)
        [backend] = absent

        assert "too many ingesters are absent" in trial.text
        assert OFFER not in trial.text
        assert backend.allowing_partial().tails is backend.tails


@pytest.mark.usefixtures("absent")
async def test_a_partial_response_hides_what_the_callers_policy_hides(tmp_path):
    tokens = json.loads(SECURED[-1].partition("=")[2])
    tokens[1]["selectors"] = ['{app="shop"}']
    settings = *SECURED[:-1], f"security.tokens={json.dumps(tokens)}"
    async with running(tmp_path, *settings) as client:
        for app in ("shop", "secret"):
            await push(client, app, Authorization="Bearer a-agent")
        reader = {"Authorization": "Bearer a-reader"}
        found = await client.get(
            f"{API}/label/app/values", params=ALLOW, headers=reader
        )

    assert (found.json()["data"], found.json()["warnings"]) == (["shop"], [WARNING])


async def test_a_single_process_checks_the_parameter_and_is_complete(tmp_path):
    async with running(tmp_path) as client:
        await push(client)
        found = await client.get(f"{API}/label/app/values", params=ALLOW)
        wrong = await client.get(f"{API}/labels?allow_partial_response=maybe")

    assert found.json() == {"status": "success", "data": ["shop"]}
    assert wrong.status_code == 400
    assert "allow_partial_response is 'maybe'; expected true or false" in wrong.text


async def test_only_administrators_see_a_tenants_ingesters(tmp_path):
    async with running(tmp_path, *SECURED) as client:
        reader, operator = [
            await client.get(
                f"{API}/ingesters",
                headers={"Authorization": f"Bearer {token}", "X-Scope-OrgID": "a"},
            )
            for token in ("a-reader", "operator")
        ]

    assert (reader.status_code, operator.json()) == (403, {"ingesters": []})
