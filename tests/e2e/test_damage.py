"""Damaged files are detected, the rest is served, and no wrong data is returned."""

import json
import random
import re
import shutil
import time
from pathlib import Path

import pytest
from fakes.nightly import nightly_except
from fakes.waiting import until
from harness import Api, Server

from loki_py.client import Client

FLIPS = 2
FLIPS_NIGHTLY = 100
STREAMS = ("a", "b", "c")
PUSHES = 12
DAMAGE = re.compile("damage|file quarantined|quarantined=[1-9]")
PARTIAL = {"allow_partial_response": "true"}
LINES = 250
NOW_NS = time.time_ns() - 60 * 10**9

SETTINGS = {
    "log": {"ingester.head_size": "1GB"},
    "blocks": {"ingester.head_size": "1MB", "ingester.block_size": "256KB"},
    "packs": {"ingester.hot_tier_size": "0B"},
}
# The files to damage, as (key of SETTINGS, glob). The server that wrote them is stopped
# cleanly, or killed if a clean stop would leave nothing to damage.
KINDS = {
    "wal segment": ("log", "wal/*.wal"),
    "block file": ("blocks", "blocks/*.blocks"),
    "pack": ("packs", "chunks/*/packs/*/*"),
    "index file": ("packs", "chunks/*/index/*/*"),
}


def lines_of(stream, push):
    """Return the entries of one push; the lines do not compress well."""
    rng = random.Random(f"{stream}{push}")
    return [
        (NOW_NS + k, f"{stream} {k} {rng.getrandbits(2048):x}")
        for k in range(push * LINES, (push + 1) * LINES)
    ]


WRITTEN = {
    (stream, push): lines_of(stream, push)
    for push in range(PUSHES)
    for stream in STREAMS
}


@pytest.fixture(scope="module")
def folders(tmp_path_factory):
    """Return a data directory written by a real server, for each key of SETTINGS."""
    return {
        name: left_behind(name, tmp_path_factory.mktemp(name) / "left")
        for name in SETTINGS
    }


def left_behind(name, folder):
    with Server(SETTINGS[name], directory=folder) as server:
        folder.mkdir()
        server.start()
        with Api(server.port) as api:
            for number in range(PUSHES):
                for stream in STREAMS:
                    pairs = WRITTEN[stream, number]
                    assert api.push([({"test": stream}, pairs)]).status == 204
                if name == "packs" and number in {PUSHES // 2, PUSHES - 1}:
                    api.flush()
            if name == "blocks":
                until(lambda: list(server.data.glob("blocks/*.blocks")))
        if name == "log":
            server.kill()
        else:
            server.stop()
    return folder


def flipped(path, position, bit):
    data = bytearray(path.read_bytes())
    data[position] ^= 1 << bit
    path.write_bytes(data)


def positions_of(path, rng, count):
    """Return byte offsets to damage: near both ends of the file, then random ones."""
    size = path.stat().st_size
    ends = [0, 9, size - 1, size - 9]
    return [*ends, *(rng.randrange(size) for _ in range(count - len(ends)))]


@pytest.mark.parametrize("kind", nightly_except(KINDS, "pack", "block file"))
def test_flipped_bit_causes_no_silent_loss_and_intact_data_is_served(
    folders, tmp_path, nightly, kind
):
    name, pattern = KINDS[kind]
    rng = random.Random(kind)
    intact = [p for p in sorted((folders[name] / "data").glob(pattern)) if p.is_file()]
    assert intact, f"nothing matches {pattern}"
    for number in range(FLIPS_NIGHTLY if nightly else FLIPS):
        path = rng.choice(intact)
        position = positions_of(path, rng, number + 5)[number]
        bit = rng.randrange(8)
        copy = tmp_path / f"copy{number}"
        shutil.copytree(folders[name], copy)
        flipped(copy / path.relative_to(folders[name]), position, bit)

        check_served(copy, SETTINGS[name], f"{path.name}, byte {position}, bit {bit}")

        shutil.rmtree(copy)


def check_served(folder, settings, case):
    """Start a server on the folder; results must be correct, and losses reported."""
    with Server(settings, directory=folder) as server:
        server.start()
        with Api(server.port) as api:
            responses = {key: response_of(api, *key, **PARTIAL) for key in WRITTEN}
            strict = {key: response_of(api, *key) for key in WRITTEN}
    for key, response in strict.items():
        assert response.status == 500 or sorted(pairs_of(response)) == WRITTEN[key]
    lost = 0
    for key, response in responses.items():
        if response.status == 200:
            found = pairs_of(response)
            assert len(found) == len(set(found)), case
            assert set(found) <= set(WRITTEN[key]), case
            missing = len(WRITTEN[key]) - len(found)
            assert not missing or json.loads(response.body)["warnings"], case
        else:
            assert response.status == 500, (case, response)
            assert DAMAGE.search(response.text), (case, response)
            missing = len(WRITTEN[key])
        lost += missing
    total = sum(map(len, WRITTEN.values()))
    assert lost <= 0.6 * total, f"{lost} of {total} lines are gone: {case}"


def response_of(api, stream, push, **params):
    """Query the lines of one push."""
    start_ns = NOW_NS + push * LINES
    span = {"start": start_ns, "end": start_ns + LINES}
    return api.query_range(f'{{test="{stream}"}}', limit=10_000, **span, **params)


def pairs_of(response):
    return [
        (int(ns), line)
        for series in response.data()["result"]
        for ns, line in series["values"]
    ]


def test_wal_truncated_in_its_last_record_keeps_earlier_records(
    folders, tmp_path, nightly
):
    """A torn last record is normal after a crash, so it does not count as damage."""
    rng = random.Random(1)
    segment = max((folders["log"] / "data/wal").glob("*.wal"), key=last_written)
    size = segment.stat().st_size
    last = last_record_bytes()
    for number in range(50 if nightly else 2):
        cut = rng.randrange(1, last)
        copy = tmp_path / f"cut{number}"
        shutil.copytree(folders["log"], copy)
        torn = copy / segment.relative_to(folders["log"])
        with torn.open("r+b") as file:
            file.truncate(size - cut)

        with Server(SETTINGS["log"], directory=copy) as server:
            server.start()
            with Api(server.port) as api:
                found = {
                    key: sorted(pairs_of(response_of(api, *key))) for key in WRITTEN
                }
            assert not DAMAGE.search(server.log_tail())

        assert not [*copy.glob("data/wal/quarantine/*")]
        assert found == {**WRITTEN, (STREAMS[-1], PUSHES - 1): []}, f"cut by {cut}"
        shutil.rmtree(copy)


def last_written(path: Path):
    return (path.is_file(), path.stat().st_size)


def last_record_bytes():
    """Return a lower bound for the size of the last push's WAL record."""
    return sum(len(line) for _, line in WRITTEN[STREAMS[-1], PUSHES - 1])


READING_ROUTES = (
    "query_range",
    "labels",
    "label/app/values",
    "series",
    "index/stats",
    "index/volume",
    "index/volume_range",
    "index/shards",
    "detected_labels",
    "detected_fields",
    "detected_field/level/values",
)


@pytest.mark.parametrize(
    ("tenant", "retention"), [("a", "0s"), ("a|b", "0s"), ("a", "10m")]
)
def test_every_route_fails_or_warns_for_a_quarantined_block_file(tenant, retention):
    settings = {
        "auth_enabled": "true",
        "querier.multi_tenant_queries_enabled": "true",
        "limits_config.retention_period": retention,
    }
    selector, loss = '{app="api"}', "0000000001.blocks.damaged"
    params = {"query": selector, "match[]": selector, "targetBytesPerShard": "1MB"}
    with Server(settings) as server:
        (server.data / "blocks").mkdir(parents=True)
        (server.data / "blocks" / "0000000001.blocks").write_bytes(b"cut")
        server.start()
        with Api(server.port, tenant) as api:
            for route in READING_ROUTES:
                strict = api.get(f"/loki/api/v1/{route}", **params)
                partial = api.get(f"/loki/api/v1/{route}", **params, **PARTIAL)

                [warning] = json.loads(partial.body)["warnings"]
                assert (strict.status, loss in strict.text) == (500, True), route
                assert loss in warning, route
        with (
            Client(server.url, tenant=tenant, allow_partial_response=True) as client,
            pytest.warns(UserWarning, match=loss),
        ):
            assert client.labels() == []
