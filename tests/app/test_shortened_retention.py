"""A whole process reports a shorter retention, and doubts one of less than a day."""

import asyncio

import pytest
from fakes.rigs.compacting_process import Store
from fakes.slow_writer import write_at_once
from structlog.testing import capture_logs

PERIOD = "limits_config.retention_period"


async def problems_of(store):
    found = (await store.call("GET", "/status"))["problems"]
    return {each["kind"]: each["message"] for each in found}


async def fill(folder, *settings):
    async with Store(folder, *settings) as store:
        await store.push("a", old=40)
        await store.push("b", new=0)
        await store.call("POST", "/flush", 204)
        await store.run()


@pytest.mark.parametrize("before", ["90d", "0s"])
async def test_minutes_for_days_hide_and_destroy_nothing_until_confirmed(
    tmp_path, before
):
    await fill(tmp_path, f"{PERIOD}={before}")

    for _ in range(2):
        async with Store(tmp_path, f"{PERIOD}=90m") as store:
            assert await store.lines() == ["new", "old"]
            await store.run()
            assert await store.lines() == store.on_disk() == ["new", "old"]
            assert "m means minutes" in (await problems_of(store))["deletion_held"]

    async with Store(tmp_path, f"{PERIOD}=90m") as store:
        assert await store.lines() == ["new", "old"]
        await store.call("POST", "/compactor/confirm", 204)
        assert await store.lines() == ["new"]
        await store.run()
        assert store.on_disk() == ["new"]
        assert await problems_of(store) == {}


async def test_reloaded_file_is_reported_without_a_round_of_the_compactor(tmp_path):
    file, data = tmp_path / "overrides.yaml", tmp_path / "data"
    file.write_text("overrides: {fake: {retention_period: 90d}}")
    settings = (
        f"runtime_config.file={file}",
        "runtime_config.period=50ms",
        "compactor.retention_delete_delay=2h",
    )
    await fill(data, *settings)

    async def change(period, kinds):
        write_at_once(file, f"overrides: {{fake: {{retention_period: {period}}}}}")
        async with asyncio.timeout(30):
            while [*(found := await problems_of(store))] != kinds:  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        return found

    async with Store(data, *settings) as store:
        await change("90m", ["deletion_held"])
        assert await store.lines() == ["new", "old"]

        with capture_logs() as logs:
            [message] = (await change("1d", ["retention_shortened"])).values()
        assert "the retention of 'fake' was 90d and is now 1d, which hides" in message
        assert "can be undone until" in message
        assert "retention shortened" in [each["event"] for each in logs]
        await store.run()
        assert await store.lines() == ["new"]

        await change("90d", [])
        await store.run()
        assert await store.lines() == ["new", "old"]
