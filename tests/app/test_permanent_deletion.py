"""Deleted and expired entries are removed from disk and do not come back."""

import time

from fakes.rigs.compacting_process import API, HOUR, Store


async def test_deleted_lines_are_removed_from_disk_after_the_cancel_period(
    tmp_path, monkeypatch
):
    """This includes lines that are flushed later, or after a restart."""
    settings = ["compactor.delete_request_cancel_period=20m"]
    async with Store(tmp_path, *settings) as store:
        await store.push("a", secret=1, plain=1)
        await store.push("b", whole=1)
        await store.call("POST", "/flush", 204)
        await store.delete('{app="a"} |= "secret"')
        await store.delete('{app="b"}')
        assert await store.lines() == ["plain"]
        await store.run()
        assert await store.states() == ["received", "received"]
        assert store.on_disk() == ["plain", "secret", "whole"]

        for clock in (time.time_ns, time.monotonic_ns):
            monkeypatch.setattr(time, clock.__name__, lambda c=clock: c() + HOUR // 2)
        await store.run()

        assert await store.states() == ["processed", "processed"]
        assert store.on_disk() == ["plain"]
        await store.push("a", status=400, secret2=1, more=1)
        await store.push("a", "backfill", 200, secret3=1)
        assert await store.lines() == ["more", "plain"]
    async with Store(tmp_path, *settings) as store:
        assert await store.lines() == ["more", "plain"]
        await store.call("POST", "/flush", 204)
        await store.run()
        assert await store.lines() == store.on_disk() == ["more", "plain"]


async def test_expired_lines_are_removed_from_disk(tmp_path):
    """Setting the retention period is enough to enable retention."""
    async with Store(tmp_path, "limits_config.retention_period=2h") as store:
        await store.push("a", "backfill", 200, old=3, new=1)
        assert await store.lines() == ["new"]
        await store.call("POST", "/flush", 204)
        await store.run()
        assert store.on_disk() == ["new"]


async def test_force_cancelled_delete_request_does_not_hide_later_pushes(tmp_path):
    """Lines that were already deleted stay deleted, even if they were in memory."""
    settings = ["compactor.delete_request_cancel_period=0s"]
    async with Store(
        tmp_path, *settings, "compactor.retention_delete_delay=2h"
    ) as store:
        await store.push("a", secret=1)
        deletion = await store.delete('{app="a"}')
        await store.run()
        assert await store.states() == ["processed"]
        params = {"request_id": deletion.headers["X-Delete-Request-ID"]}
        assert (await store.http.delete(f"{API}/delete", params=params)).is_error

        await store.call(
            "DELETE", f"{API}/delete", 204, params=params | {"force": "true"}
        )
        await store.push("a", backfill=1)
        await store.run()

        assert await store.lines() == ["backfill"]


async def test_retention_after_a_clock_jump_waits_for_confirmation_over_http(
    tmp_path, monkeypatch
):
    async with Store(tmp_path, "limits_config.retention_period=744h") as store:
        await store.push("a", line=1)
        await store.call("POST", "/flush", 204)
        await store.run()
        now_ns = time.time_ns()
        monkeypatch.setattr(time, "time_ns", lambda: now_ns + 365 * 24 * HOUR)

        held = await store.call("POST", "/compactor/plan")
        await store.run()
        await store.call("POST", "/compactor/confirm", 204)
        planned = await store.call("POST", "/compactor/plan")

        assert (len(held["held"]), held["objects"], planned["held"]) == (1, [], [])
        assert [each["reason"] for each in planned["objects"]] == ["expired"] * 2
        assert store.on_disk() == ["line"]
        await store.run()
        assert store.on_disk() == []


async def test_listed_requests_have_whole_seconds_for_logcli(tmp_path):
    async with Store(tmp_path) as store:
        params = {"query": '{app="a"}', "start": 1_700_000_000}
        await store.call("POST", f"{API}/delete", 204, params=params)

        [listed] = await store.call("GET", f"{API}/delete")

    assert {type(listed[name]) for name in ("start_time", "end_time")} == {int}
