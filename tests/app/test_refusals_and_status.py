"""A whole process lists what it refuses, and reports what is wrong with it."""

import asyncio
import shutil
import time

import pytest
from fakes.rigs.running_process import API, SECURED, running
from structlog.testing import capture_logs

from loki_py.app.checks import probes
from loki_py.distributor.remedies import REMEDIES
from loki_py.ingester.blocks.store import BLOCKS_SUFFIX

LINE = "a confidential line"


def body_of(labels=None, *, ahead_s=(0,), line=LINE, metadata=None):
    rest = [line] if metadata is None else [line, metadata]
    values = [[str(time.time_ns() + s * 10**9), *rest] for s in ahead_s]
    return {
        "streams": [
            {"stream": {"app": "x"} if labels is None else labels, "values": values}
        ]
    }


async def push(client, body, token="a-agent", **headers):
    return await client.post(
        f"{API}/push", json=body, auth=("", token), headers=headers
    )


async def refusals(client, token="a-reader", path=f"{API}/refusals"):
    return (await client.get(path, auth=("", token))).json()["data"]


LATER = "2100-01-01T00:00:00Z"
CASES = {
    "rate_limited": ("ingestion_burst_size_mb=0.00001", {}),
    "per_stream_rate_limit": (
        "per_stream_rate_limit=1B per_stream_rate_limit_burst=1B",
        {},
    ),
    "greater_than_max_sample_age": ("", {"ahead_s": [-(10**7)]}),
    "too_far_in_future": ("", {"ahead_s": [10**4]}),
    "too_far_behind": ("", {"ahead_s": [0, -(10**4)]}),
    "line_too_long": ("max_line_size=5B", {}),
    "invalid_labels": ("", {"labels": {"app": "x", "a-b": "c"}}),
    "max_label_names_per_series": (
        "max_label_names_per_series=1",
        {"labels": {"app": "x", "b": "c"}},
    ),
    "label_name_too_long": ("max_label_name_length=2", {}),
    "label_value_too_long": ("", {"labels": {"app": "x", "b": "c" * 3_000}}),
    "missing_enforced_labels": ("enforced_labels=[env]", {}),
    "disallowed_structured_metadata": (
        "allow_structured_metadata=false",
        {"metadata": {"a": "b"}},
    ),
    "structured_metadata_too_large": ("", {"metadata": {"a": LINE * 5_000}}),
    "structured_metadata_too_many": (
        "max_structured_metadata_entries_count=1",
        {"metadata": {"a": "b", "c": "d"}},
    ),
    "blocked_ingestion": (
        f"block_ingestion_until={LATER} block_ingestion_status_code=200",
        {},
    ),
}


@pytest.mark.parametrize("reason", CASES)
async def test_refusal_names_stream_sender_and_limit_but_no_line(tmp_path, reason):
    limits, how = CASES[reason]
    settings = [f"limits_config.{each}" for each in limits.split()]
    async with running(tmp_path, *SECURED, *settings) as client:
        with capture_logs() as logged:
            await push(client, body_of(**how))

        [found] = await refusals(client)

        assert await refusals(client, "b-reader") == []
    [sender] = found["senders"]
    assert (found["tenant"], found["reason"], found["pushes"]) == ("a", reason, 1)
    assert found["lines"] == (reason != "invalid_labels")
    assert (sender["address"], sender["token"]) == ("192.0.2.7", "a-agent")
    assert 'app="x"' in sender["stream"]
    assert found["setting"] == REMEDIES[reason].setting
    assert (found["limit"] is None) != found["setting"].startswith("limits_config.")
    assert [each["stream"] for each in logged if each["event"] == "push refused"] == [
        sender["stream"]
    ]
    assert LINE not in f"{found} {logged}"


async def test_malformed_and_oversized_bodies_are_listed_without_their_text(tmp_path):
    async with running(
        tmp_path, *SECURED, "distributor.max_recv_msg_size=1KB"
    ) as client:
        await push(client, {"streams": [{"values": [[LINE, LINE]]}]})
        await push(client, body_of(line=LINE * 100))

        found = await refusals(client)

    reasons = [each["reason"] for each in found]
    assert reasons == ["request_body_too_large", "invalid_request"]
    assert LINE not in str(found)


async def test_pushes_without_a_right_are_listed_only_for_administrators(tmp_path):
    async with running(tmp_path, *SECURED) as client:
        await push(client, body_of(), "a guess", **{"X-Scope-OrgID": "a"})
        await push(client, body_of(), **{"X-Scope-OrgID": "b"})

        found = await refusals(client, "operator", "/refusals")

        assert await refusals(client) == await refusals(client, "b-reader") == []
        for path in ("/refusals", "/status"):
            assert (await client.get(path, auth=("", "a-reader"))).status_code == 403
    assert [(r["tenant"], r["reason"], r["senders"][0]["token"]) for r in found] == [
        ("", "forbidden", "a-agent"),
        ("", "unauthorized", ""),
    ]
    assert "a guess" not in str(found)


async def test_idle_streams_are_released_and_their_lines_stay(tmp_path):
    async def release(token, idle):
        path = f"{API}/release_streams?idle={idle}"
        return await client.post(path, auth=("", token), headers={"X-Scope-OrgID": "a"})

    limit = "limits_config.max_global_streams_per_user=4"
    async with running(tmp_path, *SECURED, limit) as client:
        bodies = [body_of({"app": "ab"[n % 2], "id": str(n)}) for n in range(5)]
        statuses = [(await push(client, each)).status_code for each in bodies]
        [found] = await refusals(client)
        assert (statuses, found["limit"]) == ([204] * 4 + [429], 4)
        assert "most values is id (4 " in found["detail"]
        assert (await release("a-reader", "0")).status_code == 403
        assert (await release("operator", "soon")).status_code == 400
        assert (await release("operator", "1m")).json()["data"] == {"released": 0}

        assert (await release("operator", "0")).json()["data"] == {"released": 4}

        assert (await push(client, bodies[4])).status_code == 204
        query = {"query": 'sum(count_over_time({app=~".+"}[1h]))'}
        total = await client.get(f"{API}/query", params=query, auth=("", "a-reader"))
        assert total.json()["data"]["result"][0]["value"][1] == "5"


@pytest.mark.parametrize(("default", "own"), [("true", "false"), ("false", "true")])
async def test_tenant_may_override_whether_refusals_are_logged(tmp_path, default, own):
    path = tmp_path / "overrides.yaml"
    path.write_text(f"configs: {{a: {{limited_log_push_errors: {own}}}}}")
    switch = f"operational_config.limited_log_push_errors={default}"
    async with running(
        tmp_path, *SECURED, switch, f"runtime_config.file={path}"
    ) as client:
        with capture_logs() as logged:
            await push(client, body_of(ahead_s=[10**4]))

        assert len(await refusals(client)) == 1
    assert len(logged) == (own == "true")


async def test_token_of_a_tenant_is_refused_with_the_setting_to_change(tmp_path):
    with capture_logs() as logged:
        async with running(tmp_path, *SECURED, "auth_enabled=false") as client:
            response = await push(client, body_of(), **{"X-Scope-OrgID": "a"})

    assert response.status_code == 403
    assert "Start with --tenants" in response.text
    [warning] = [each for each in logged if each.get("setting") == "auth_enabled"]
    assert warning["event"].endswith("a-agent, a-reader, b-reader")


async def kinds_become(client, *wanted):
    """Wait until the status has these problems; /ring and the metric must agree."""
    async with asyncio.timeout(30):
        while True:
            status = (await client.get("/status")).json()
            if tuple(each["kind"] for each in status["problems"]) == wanted:
                break
            await asyncio.sleep(0.02)
    ring = (await client.get("/ring", headers={"Accept": "application/json"})).json()
    metrics = (await client.get("/metrics")).text.splitlines()
    counted = [m for m in metrics if m.startswith("loki_py_problems") and "} 1" in m]
    assert tuple(each.split('"')[1] for each in counted) == wanted
    assert (len(ring["problems"]), status["healthy"]) == (len(wanted), not wanted)
    return status


@pytest.fixture
def quick_probes(monkeypatch):
    monkeypatch.setattr(probes, "PERIOD_S", 0.02)
    monkeypatch.setattr(probes, "RETRY_S", 0.02)


@pytest.mark.usefixtures("quick_probes")
async def test_failed_flush_is_reported_until_it_is_retried_by_itself(tmp_path):
    async with running(tmp_path, "ingester.flush_check_period=50ms") as client:
        await push(client, body_of())
        [member] = (await kinds_become(client))["members"]
        assert (member["state"], member["share"]) == ("ready", 1)
        assert member["unflushed_age_s"] < 60
        shutil.move(tmp_path / "chunks", tmp_path / "away")
        (tmp_path / "chunks").touch()
        assert (await client.post("/flush")).status_code == 503
        await kinds_become(client, "bucket_fails", "flush_fails")

        (tmp_path / "chunks").unlink()
        shutil.move(tmp_path / "away", tmp_path / "chunks")

        [member] = (await kinds_become(client))["members"]
        assert member["unflushed_age_s"] is None


async def test_invalid_overrides_are_reported_until_they_are_corrected(tmp_path):
    (path := tmp_path / "overrides.yaml").write_text("overrides: {}")
    settings = f"runtime_config.file={path}", "runtime_config.period=20ms"
    async with running(tmp_path, *settings) as client:
        path.write_text("overrides: {a: {no_such_limit: 1}}")
        status = await kinds_become(client, "overrides_not_reloaded")
        assert "no_such_limit" in status["problems"][0]["message"]

        path.write_text("")

        await kinds_become(client)


async def test_invalid_rule_file_is_reported_until_it_is_corrected(tmp_path):
    (folder := tmp_path / "rules/fake").mkdir(parents=True)
    rules = "groups: [{name: g, rules: [{record: a, expr: %s}]}]"
    (folder / "shop.yaml").write_text(rules % "vector(")
    directory = f"ruler_storage.local.directory={folder.parent}"
    async with running(tmp_path, directory, "ruler.poll_interval=20ms") as client:
        [problem] = (await kinds_become(client, "rules_not_loaded"))["problems"]
        assert "fake/shop.yaml: " in problem["message"]

        (folder / "shop.yaml").write_text(rules % "vector(1)")

        await kinds_become(client)


@pytest.mark.usefixtures("quick_probes")
@pytest.mark.parametrize(
    ("key", "more"),
    [
        ("security.audit_file", ()),
        ("ruler.alertmanager_client.credentials_file", ["ruler.alertmanager_url=URL"]),
    ],
)
async def test_unusable_file_is_reported_before_it_is_needed(tmp_path, key, more):
    more = [each.replace("URL", "http://127.0.0.1:1") for each in more]
    async with running(tmp_path, f"{key}={tmp_path}/mount/file", *more) as client:
        [problem] = (await kinds_become(client, "files_not_reloaded"))["problems"]
        assert f": {key}: [Errno 2]" in problem["message"]

        (tmp_path / "mount").mkdir()
        (tmp_path / "mount/file").touch()

        await kinds_become(client)


@pytest.mark.parametrize(
    ("used", "kind"), [(91, "disk_nearly_full"), (96, "disk_fails")]
)
async def test_full_disk_is_one_problem(tmp_path, monkeypatch, used, kind):
    usage = shutil.disk_usage(tmp_path)._replace(total=100, used=used, free=100 - used)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
    async with running(tmp_path) as client:
        status = await kinds_become(client, kind)

    assert str(used) in status["problems"][0]["message"]


@pytest.mark.usefixtures("quick_probes")
async def test_emptied_directory_is_reported_before_a_flush_fails(tmp_path):
    async with running(tmp_path) as client:
        shutil.rmtree(tmp_path / "chunks")
        (tmp_path / "chunks").mkdir()

        status = await kinds_become(client, "bucket_fails")

    assert "emptied" in status["problems"][0]["message"]


@pytest.mark.usefixtures("quick_probes")
async def test_lines_of_a_deleted_wal_are_saved_and_further_pushes_refused(tmp_path):
    async with running(tmp_path) as client:
        await push(client, body_of())
        shutil.rmtree(tmp_path / "wal")

        async with asyncio.timeout(30):
            while not [*(tmp_path / "blocks").glob(f"*{BLOCKS_SUFFIX}")]:  # noqa: ASYNC110
                await asyncio.sleep(0.02)

        assert (await push(client, body_of())).status_code == 500
        await kinds_become(client, "disk_fails")
