"""A compactor killed at any step leaves a store with the correct entries."""

import contextlib
from itertools import count

import pytest
from fakes.compactors import DELAY, World


def crashing(store, monkeypatch, after):
    """Fail every put and delete after the first `after`, to simulate a kill."""
    changes = count()
    for name in ("put", "delete"):

        def change(*args, real=getattr(store, name)):  # noqa: B008
            if next(changes) >= after:
                raise OSError("crashed")
            real(*args)

        monkeypatch.setattr(store, name, change)
    return changes


@pytest.mark.parametrize(
    "is_lifted", [False, pytest.param(True, marks=pytest.mark.nightly)]
)
async def test_crash_after_any_put_or_delete_loses_no_entries(
    tmp_path, monkeypatch, is_lifted
):
    """Crash while merging replicas, applying a delete request and expiring lines.

    The replicas span midnight. With `is_lifted`, retention is switched off after the
    first round.
    """
    for after in count():
        world = World(tmp_path)
        for writer in ("i-0", "i-1"):
            world.flush(-72, 11, 13, writer=writer)
        wanted = [row for row in await world.rows() if row[2] != "1 3"]
        recent = [
            row for row in wanted if row[1] > min(each[1] for each in wanted) + DELAY
        ]
        world.delete('{app="app1"} |= "3"')
        world.set_limits(retention_period="48h")

        with monkeypatch.context() as patch:
            changes = crashing(world.store, patch, after)
            for _ in range(2):
                with contextlib.suppress(OSError):
                    await world.run()
                world.clock.advance(DELAY)
                if is_lifted:
                    world.set_limits()
        found = await world.rows()
        assert all(row in found for row in recent), after

        world.restart()
        for _ in range(4):
            await world.run(after=DELAY)
        assert await world.rows() == (wanted if is_lifted else recent), after
        assert len(world.lines_on_disk()) == len(await world.rows()), after
        assert world.states() == ["processed"]
        if next(changes) <= after:
            break
    assert after > 10
