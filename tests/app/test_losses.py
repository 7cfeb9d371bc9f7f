"""A whole process fails the reads that a known loss may touch, until that ends."""

import asyncio
import json
import shutil
import time

import pytest
from fakes.rigs.compacting_process import API, HOUR, S, Store
from fakes.waiting import eventually

from loki_py.app.checks.store_checks import verify_all
from loki_py.config.loader import parse_config

COLD = "ingester.hot_tier_size=0"


async def ask(store, route="query_range", *, hours=(60, -1), tenant="fake", **params):
    """Return the response for a range that is given in hours ago."""
    start, end = (time.time_ns() - int(each * HOUR) for each in hours)
    params = {"query": '{app=~".+"}', "start": start, "end": end, **params}
    headers = {"X-Scope-OrgID": tenant}
    return await store.http.get(f"{API}/{route}", params=params, headers=headers)


async def losses_of(store):
    return (await store.call("GET", "/status"))["losses"]


async def filled(folder, *settings):
    """Store a pack of two days ago and one of now; return the first one's files."""
    async with Store(folder, *settings) as store:
        for lines in ({"old": 47}, {"new": 0}):
            await store.push("a", **lines)
            await store.call("POST", "/flush", 204)
    return [min(folder.glob(f"chunks/fake/{kind}/*/*")) for kind in ("packs", "index")]


def findings_in(folder):
    config = parse_config("", assignments=[f"common.path_prefix={folder}"])
    return [each.problem for each in verify_all(config, (), lambda *_: None)]


def cut_short(path):
    path.write_bytes(path.read_bytes()[:-9])


async def test_vanished_flush_fails_only_its_tenant_and_range_until_accepted(tmp_path):
    for path in await filled(tmp_path, COLD):
        path.unlink()
    assert ["has vanished" in each for each in findings_in(tmp_path)] == [True]

    async with Store(tmp_path) as store:
        for route in ("query_range", "labels", "series", "index/stats", "patterns"):
            response = await ask(store, route)
            assert (response.status_code, "accept-loss" in response.text) == (500, True)
        assert (await ask(store, hours=(40, -1))).is_success
        assert (await ask(store, tenant="other")).is_success
        partial = (await ask(store, allow_partial_response="true")).json()
        assert partial["warnings"][0].startswith("partial response: entries of the")
        assert len(partial["data"]["result"]) == 1
        await eventually(lambda: [*tmp_path.glob("chunks/fake/index/lost/*/*/*")])
        [loss] = await losses_of(store)

        await store.call("POST", "/accept_loss", 204, params={"id": loss["id"]})

        assert await store.lines() == ["new"]
        again = await store.http.post("/accept_loss", params={"id": loss["id"]})
        assert again.status_code == 404
    assert findings_in(tmp_path) == []


@pytest.mark.parametrize(("kinds", "settings"), [(slice(1, 2), [COLD]), (slice(2), [])])
async def test_vanished_objects_are_no_loss_while_a_copy_exists(
    tmp_path, kinds, settings
):
    for path in (await filled(tmp_path, *settings))[kinds]:
        path.unlink()

    async with Store(tmp_path, *settings) as store:
        assert await store.lines() == ["new", "old"]
        await store.run()
        assert (await store.lines(), await losses_of(store)) == (["new", "old"], [])


async def test_vanished_delete_request_fails_even_partial_responses(tmp_path):
    await filled(tmp_path)
    async with Store(tmp_path) as store:
        await store.delete('{app="a"} |= "old"')
    shutil.rmtree(tmp_path / "chunks/fake/deletes")

    async with Store(tmp_path) as store:
        response = await ask(store, allow_partial_response="true")
        assert response.status_code == 500
        loss_id = response.text.partition("accept-loss ")[2].partition("`")[0]

        await store.call("POST", "/accept_loss", 204, params={"id": loss_id})

        assert await store.lines() == ["new", "old"]


@pytest.mark.parametrize("harm", ["cut", "wal", "volume"])
async def test_local_loss_spares_later_ranges_and_stays_accepted(tmp_path, harm):
    async with Store(tmp_path) as store:
        await store.push("a", unflushed=1)
    if harm == "cut":
        cut_short(min(tmp_path.glob("blocks/*.blocks")))
    elif harm == "wal":
        (tmp_path / "wal/quarantine").mkdir()
        (tmp_path / "wal/quarantine/1-2-3.bytes").write_bytes(b"damaged")
    else:
        shutil.rmtree(tmp_path / "blocks")

    async with Store(tmp_path) as store:
        failed, later = await ask(store), await ask(store, hours=(-0.2, -1))
        [loss] = await losses_of(store)
        assert (failed.status_code, later.status_code) == (500, 200)
        assert f"`loki-py accept-loss {loss['id']}`" in failed.text

        await store.call("POST", "/accept_loss", 204, params={"id": loss["id"]})

        assert "warnings" not in (await ask(store)).json()
    async with Store(tmp_path) as store:
        assert (await ask(store)).is_success
    assert findings_in(tmp_path) == []


@pytest.mark.slow
async def test_rule_fails_during_a_loss_and_its_alert_keeps_firing(tmp_path):
    rule = {"alert": "Any", "expr": 'sum(count_over_time({app="a"}[1h]))'}
    group = {"name": "g", "interval": "1s", "rules": [rule]}

    async def wait_for(field, value):
        for _ in range(200):
            found = await store.call("GET", "/prometheus/api/v1/rules")
            for each in found["data"]["groups"]:
                if each["rules"][0][field] == value:
                    return each["rules"][0]
            await asyncio.sleep(0.1)
        pytest.fail(f"{field} is not {value}: {found}")

    async with Store(tmp_path) as store:
        await store.push("a", unflushed=0)
        await store.call("POST", f"{API}/rules/n", 202, json=group)
        await wait_for("state", "firing")
    shutil.rmtree(tmp_path / "blocks")

    async with Store(tmp_path) as store:
        failed = await wait_for("health", "err")

    assert (failed["state"], "accept-loss" in failed["lastError"]) == ("firing", True)


@pytest.mark.parametrize("harm", ["cut", "byte"])
async def test_damaged_block_file_that_is_flushed_costs_only_time(tmp_path, harm):
    await filled(tmp_path)
    path = min(tmp_path.glob("blocks/*.blocks"))
    if harm == "cut":
        cut_short(path)
    else:
        path.write_bytes(path.read_bytes().replace(b"old", b"odd"))

    async with Store(tmp_path) as store:
        assert (await store.lines(), await losses_of(store)) == (["new", "old"], [])


async def test_otlp_records_stay_apart_without_a_time_or_with_a_hidden_value(tmp_path):
    def attributes(value):
        return [{"key": "host", "value": {"stringValue": value}}]

    now = str(time.time_ns() - S)
    records = [{"body": {"stringValue": "equal"}}] * 3 + [
        {
            "body": {"stringValue": "timed"},
            "timeUnixNano": now,
            "attributes": attributes(v),
        }
        for v in "xy"
    ]
    resource = {"attributes": attributes("r")}
    body = {
        "resourceLogs": [{"resource": resource, "scopeLogs": [{"logRecords": records}]}]
    }

    async with Store(tmp_path) as store:
        await store.call("POST", "/otlp/v1/logs", 204, json=body)
        found = await ask(store, query='{service_name=~".+"} | host="r"')

    counts = {
        each["stream"].get("host_extracted"): len(each["values"])
        for each in found.json()["data"]["result"]
    }
    assert counts == {None: 3, "x": 1, "y": 1}


async def test_labels_of_a_millisecond_include_those_of_its_lines(tmp_path):
    at_ns = time.time_ns() // S * S - S
    streams = [{"stream": {"pod": "a"}, "values": [[str(at_ns + 500_123), "first"]]}]

    async with Store(tmp_path) as store:
        await store.call("POST", f"{API}/push", 204, json={"streams": streams})
        responses = [
            await ask(store, "labels", query="", start=ns, end=ns)
            for ns in (at_ns - 10**6, at_ns, at_ns + 10**6)
        ]

    assert ["pod" in json.dumps(each.json()) for each in responses] == [
        False,
        True,
        False,
    ]
