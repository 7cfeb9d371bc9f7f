"""Data that earlier versions stored still opens and gives the same query results."""

import json

import pytest
from fakes.archives import extract
from harness import Api, Server
from stored import (
    APPS,
    ARCHIVES,
    LINES,
    SETTINGS,
    TENANTS,
    lines_by_level,
    push,
    responses_of,
)


@pytest.mark.parametrize("release", ["6e3e39f"])
def test_data_of_an_earlier_version_gives_the_same_results(release, tmp_path):
    """Results are checked on the old files, after a flush, and after a merge.

    The old files are a WAL, block files and packs. The merge also has to deduplicate
    the lines that a client sends again.
    """
    extract(ARCHIVES / f"{release}.tar.gz", tmp_path)
    wanted = json.loads((tmp_path / "answers.json").read_text(encoding="utf-8"))
    for key in [key for key in wanted if "/patterns" in key]:
        # That release had no pattern for the errors, which are JSON without a message.
        wanted[key] = {**lines_by_level(wanted[key]), "error": LINES}
    with Server(SETTINGS, directory=tmp_path) as server:
        server.start()
        assert responses_of(server) == wanted
        with Api(server.port, "shop") as api:
            api.flush()
        assert responses_of(server) == wanted
        server.restart()
        assert responses_of(server) == wanted
        push(server, 2)
        with Api(server.port, "shop") as api:
            api.flush()
            response = api.request("POST", "/compactor/run", params={"closed": "true"})
        done = json.loads(response.body)
        assert {day["tenant"] for day in done["days"]} == set(TENANTS)
        # The duplicates come from the repeated push, and from a block file that is
        # flushed again because its old flush record identifies it only by number.
        assert {day["duplicates"] for day in done["days"]} == {2 * len(APPS) * LINES}
        assert {day["problem"] for day in done["days"]} == {""}
        assert done["set_aside"] == []
        assert responses_of(server) == wanted
