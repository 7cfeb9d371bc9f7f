"""A store of the last release keeps its clients' lines apart, or together."""

import time

import pytest
from e2e.harness import Api, Server
from fakes.releases import RELEASED, prefix_of

MODES = {
    "ignored": {},
    "off": {"auth_enabled": "false"},
    "optional": {"tenants_enabled": "true"},
    "required": {"auth_enabled": "true"},
}
CLIENTS = {"no name": [None], "one name": ["1", None], "two names": ["a", "b"]}


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    return prefix_of(RELEASED, tmp_path_factory.mktemp("released"))


def push(server, name, line):
    with Api(server.port, name) as api:
        return api.push([({"app": "web"}, [(time.time_ns(), line)])]).status


def read(server, name):
    """Return a client's lines, or the status of its refusal."""
    with Api(server.port, name) as api:
        response = api.query_range('{app="web"}')
    if response.status != 200:
        return response.status
    return {line for each in response.data()["result"] for _, line in each["values"]}


def write_with_release(server, released, names):
    """Push a flushed and an unflushed line by each client; return what each reads."""
    server.prefix = released
    server.start()
    for name in names:
        push(server, name, f"flushed by {name}")
    with Api(server.port) as api:
        api.flush()
    for name in names:
        push(server, name, f"unflushed by {name}")
    found = {name: read(server, name) for name in names}
    server.kill()
    server.prefix = ()
    return found


@pytest.mark.parametrize(
    ("mode", "clients"),
    [
        # Only a store that ignored the header gets a mode that depends on its clients.
        (mode, clients)
        if mode == "ignored" and clients != "no name"
        else pytest.param(mode, clients, marks=pytest.mark.nightly)
        for mode in MODES
        for clients in CLIENTS
    ],
)
def test_clients_read_what_they_read_before_and_what_they_push(released, mode, clients):
    names = CLIENTS[clients]
    is_apart, is_mixed = mode in {"optional", "required"}, mode == "ignored"
    with Server(MODES[mode]) as server:
        expected = write_with_release(server, released, names)
        if is_mixed and clients == "two names":
            expected["b"] = 403
        served = [name for name in names if isinstance(expected[name], set)]
        server.start()

        for name in names:
            status = push(server, name, f"new by {name}")
            assert status == (204 if name in served else 503 if is_mixed else 401)
            for reader in served if name in served else ():
                if reader == name or not is_apart:
                    expected[reader].add(f"new by {name}")

        assert {name: read(server, name) for name in names} == expected
        if mode != "required":  # the store remembers the mode
            server.stop()
            server.settings = {
                key: value
                for key, value in server.settings.items()
                if key not in MODES[mode]
            }
            server.start()
            assert {name: read(server, name) for name in names[::-1]} == expected


@pytest.mark.nightly
def test_workers_of_a_shared_store_agree_on_its_one_name(released):
    with Server() as server:
        lines = write_with_release(server, released, ["1"])["1"]
        server.settings["server.workers"] = "2"
        server.start()

        assert [read(server, "1") for _ in range(3)] == [lines] * 3
        assert {push(server, "2", "x") for _ in range(12)} == {503}
        assert [read(server, None) for _ in range(12)] == [lines] * 12
