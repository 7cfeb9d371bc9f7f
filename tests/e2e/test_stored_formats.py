"""Every format that a release wrote is fully readable, before and after compaction."""

import json
import shutil
import subprocess
from functools import partial

import cramjam
import pyarrow.parquet as pq
import pytest
from fakes.archives import extract
from fakes.http_receiver import HttpReceiver
from fakes.moved_clock import MovedClock
from fakes.nightly import nightly_except
from fakes.rigs.pack_files import opened
from fakes.waiting import until
from harness import Api, Server
from stored import ARCHIVES, NS_PER_S
from stored_formats import (
    HOUR_NS,
    START_NS,
    VIEW,
    WRITTEN_NS,
    add_source,
    alerts_of,
    compact,
    delete_requests,
    feeder_source,
    push,
    receipts_of,
    responses_of,
    rules_of,
    send,
    settings_of,
    webhook_settings,
)

from launcher.member import PROGRAM
from loki_py.deletion.horizons import horizons_of
from loki_py.storage.filesystem import FilesystemStore

FRAME_HEADER_BYTES = 16
SAMPLES_HEADER_BYTES = FRAME_HEADER_BYTES + 12
RELEASES = "a370f99", "f25f94c5", "c6be589c", "6369808a", "fefeb418", "7a67cee7"


def since(release):
    """Test the last release, and with --nightly all from this one on."""
    releases = RELEASES[RELEASES.index(release) :]
    return pytest.mark.parametrize("release", nightly_except(releases, RELEASES[-1]))


@pytest.fixture(params=RELEASES)
def release(request):
    return request.param


@pytest.fixture
def stored(release, tmp_path):
    extract(ARCHIVES / f"{release}.tar.gz", tmp_path)
    return tmp_path


@pytest.mark.parametrize("release", ["a370f99"])
def test_archived_packs_have_promoted_fields_rollups_and_bloom_filters(stored):
    kinds = set()
    for pack in stored.glob("data/chunks/shop/packs/*/*"):
        footer = pq.read_metadata(pack)
        parts = [b"loki_py.fields", b"loki_py.tallies", b"loki_py.text_filters"]
        if footer.num_row_groups > 1 and all(footer.metadata[part] for part in parts):
            kinds.add(json.loads(footer.metadata[parts[-1]])["in_grid"])

    assert kinds == {True, False}  # Bloom filters of flushed and of merged packs


@pytest.mark.parametrize("release", ["7a67cee7"])
def test_archived_shapes_and_horizon_are_read(stored):
    packs = stored.glob("data/chunks/shop/packs/*/*")
    [horizon] = horizons_of(FilesystemStore(stored / "data/chunks"), "aged").values()

    assert any(opened(pack.read_bytes()).footer.shapes for pack in packs)
    assert horizon.retention.period_ns == 48 * HOUR_NS


def recorded_responses(recorded):
    """Leave out the patterns, in which those releases counted deleted lines."""
    return {k: v for k, v in recorded["responses"].items() if "/patterns" not in k}


def check_patterns(server):
    """Assert that the patterns count exactly the lines that a query returns."""
    params = {"query": '{app="web", hour="33"}', "start": START_NS, "end": WRITTEN_NS}
    get = partial(send, server, "shop", "GET", **params)
    patterns = get("/loki/api/v1/patterns").data()
    streams = get("/loki/api/v1/query_range", limit=10_000).data()["result"]
    counted = sum(count for each in patterns for _, count in each["samples"])
    assert counted == sum(len(each["values"]) for each in streams) > 0


def test_lines_and_delete_requests_are_the_same(stored, release):
    recorded = json.loads((stored / "recorded.json").read_text(encoding="utf-8"))
    with Server(settings_of(stored, 1), directory=stored) as server:
        server.prefix = MovedClock(stored, WRITTEN_NS + 60 * NS_PER_S).prefix
        server.start()

        assert responses_of(server) == recorded_responses(recorded)
        check_patterns(server)
        assert delete_requests(server, "shop") == recorded["deletes"]["shop"]
        # Release a370f99 enforced size limits through delete requests. Such a request
        # is ignored, because it would hide later pushes. The day that it covers stays
        # hidden as long as the size limit is exceeded.
        assert len(recorded["deletes"]["sized"]) == (release == "a370f99")
        assert delete_requests(server, "sized") == []


@since("a370f99")
def test_lines_are_the_same_after_compaction(stored):
    recorded = json.loads((stored / "recorded.json").read_text(encoding="utf-8"))
    old_packs = list(stored.glob("data/chunks/shop/packs/*/*"))
    clock = MovedClock(stored, WRITTEN_NS + 60 * NS_PER_S)
    with HttpReceiver() as receiver:
        server = Server(settings_of(stored, receiver.port), directory=stored)
        server.prefix = clock.prefix
        with server:
            server.start()
            assert responses_of(server) == recorded_responses(recorded)

            # A client's retry; the lines that were deleted since are refused.
            push(server, "shop", START_NS + 9 * HOUR_NS, 100, status=400)
            send(server, "shop", "POST", "/flush")
            # Compact over six hours, to outlast the cancel period of delete requests
            # and then the delay before replaced objects are deleted.
            for _ in range(8):
                clock.advance(HOUR_NS * 3 // 4)
                done = json.loads(compact(server).body)
                assert [day for day in done["days"] if day["problem"]] == []
                assert done["set_aside"] == []
            wanted = recorded_responses(recorded)
            check_patterns(server)
            assert not [*server.data.glob("chunks/shop/patterns/*/*")]
            assert not [*server.data.glob("patterns/**/*.parquet")]
            assert responses_of(server) == wanted

            server.settings["ingester.hot_tier_size"] = "0B"
            server.restart()
            assert responses_of(server) == wanted
            requests = delete_requests(server, "shop")
    assert [request["status"] for request in requests] == ["processed"] * 2
    assert [pack for pack in old_packs if pack.exists()] == []


@pytest.mark.nightly
@pytest.mark.parametrize("release", ["fefeb418"])
def test_upgrade_gives_merged_packs_shapes_and_keeps_the_responses(stored):
    recorded = json.loads((stored / "recorded.json").read_text(encoding="utf-8"))
    old_packs = {*stored.glob("data/chunks/shop/packs/*/*")}
    with HttpReceiver() as receiver:
        settings = settings_of(stored, receiver.port) | {"ingester.hot_tier_size": "0B"}
        server = Server(settings, directory=stored)
        server.prefix = MovedClock(stored, WRITTEN_NS + 60 * NS_PER_S).prefix
        with server:
            server.start()
            command = [PROGRAM, "compact", "--upgrade", f"--addr={server.url}"]

            printed = [subprocess.check_output(command) for _ in range(2)]

            assert responses_of(server) == recorded_responses(recorded)
    new_packs = {*stored.glob("data/chunks/shop/packs/*/*")} - old_packs
    assert any("_loki_field_0" in pq.read_schema(pack).names for pack in old_packs)
    assert any(opened(pack.read_bytes()).footer.shapes for pack in new_packs)
    assert [bool(each) for each in printed] == [True, False]


@since("a370f99")
def test_rules_and_alerts_are_restored_and_queued_samples_are_sent(stored):
    recorded = json.loads((stored / "recorded.json").read_text(encoding="utf-8"))
    samples = min(stored.glob("data/ruler-wal/shop/main/*.samples")).read_bytes()
    length = int.from_bytes(samples[:4], "little")
    request = samples[SAMPLES_HEADER_BYTES : FRAME_HEADER_BYTES + length]
    clock = MovedClock(stored, WRITTEN_NS + 60 * NS_PER_S)
    with HttpReceiver() as receiver:
        server = Server(settings_of(stored, receiver.port), directory=stored)
        server.prefix = clock.prefix
        with server:
            server.start()

            assert rules_of(server) == recorded["rules"]
            assert until(lambda: alerts_of(server)) == recorded["alerts"]
            first = until(receiver.bodies)[0]
    assert unpacked(first).startswith(unpacked(request))


@since("c6be589c")
def test_views_are_listed_and_a_delivered_alert_is_resolved_but_not_sent_again(stored):
    with HttpReceiver() as webhook:
        settings = settings_of(stored, 1) | webhook_settings(webhook)
        with Server(settings, directory=stored) as server:
            server.prefix = MovedClock(stored, WRITTEN_NS + 60 * NS_PER_S).prefix
            server.start()
            until(lambda: alerts_of(server))
            views = send(server, "shop", "GET", "/loki/api/v1/views").data()
            send(server, "shop", "DELETE", "/loki/api/v1/rules/web")
            messages = until(webhook.bodies)

    assert views == [VIEW]
    assert [json.loads(each)["status"] for each in messages] == ["resolved"]


@since("f25f94c5")
def test_feeder_and_lake_resume_from_their_stored_state(stored):
    snapshots = "data/chunks/fed/lake/metadata/*.metadata.json"
    [old_snapshot] = stored.glob(snapshots)
    add_source(stored, "new.log")
    with (
        feeder_source(stored) as feeder,
        Server(settings_of(stored, 1) | feeder, directory=stored) as server,
    ):
        server.settings["lake.enabled"] = "true"
        server.prefix = MovedClock(stored, WRITTEN_NS + 60 * NS_PER_S).prefix
        server.start()
        until(lambda: len(receipts_of(server)) == 2)
        send(server, "fed", "POST", "/flush")
        done = json.loads(compact(server).body)
        with Api(server.port, "fed") as api:
            lines = api.lines('{service_name="logs"}', start_ns=0, end_ns=WRITTEN_NS)

    assert sorted(line[-7:] for _, line in lines) == ["new.log", "old.log"]
    assert [day["duplicates"] for day in done["days"] if day["tenant"] == "fed"] == [0]
    newest = max(stored.glob(snapshots))
    assert newest.name > old_snapshot.name
    assert (
        json.loads(newest.read_text())["snapshots"][0]["summary"]["total-records"]
        == "2"
    )


@since("6369808a")
@pytest.mark.parametrize("is_updated", nightly_except([False, True], True))
def test_backup_is_restored_as_it_is_and_after_an_update(stored, is_updated):
    recorded = json.loads((stored / "recorded.json").read_text(encoding="utf-8"))
    with Server(settings_of(stored, 1), directory=stored) as server:
        if is_updated:
            command = [PROGRAM, "backup", stored / "backup", "--data-dir", server.data]
            subprocess.run(command, check=True)
        shutil.rmtree(server.data)
        (stored / "backup").rename(server.data)
        server.prefix = MovedClock(stored, WRITTEN_NS + 60 * NS_PER_S).prefix
        server.start()

        assert responses_of(server) == recorded_responses(recorded)
        assert delete_requests(server, "shop") == recorded["deletes"]["shop"]
        assert rules_of(server) == recorded["rules"]
        assert send(server, "shop", "GET", "/loki/api/v1/views").data() == [VIEW]


def unpacked(request):
    return bytes(cramjam.snappy.decompress_raw(request))
