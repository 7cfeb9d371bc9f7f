"""`loki-py delete` sends the same requests as logcli."""

import pytest

from loki_py.client.connection import Connections

PATH = "/loki/api/v1/delete"
LISTED = (
    b'[{"request_id":"7b6d01aa","start_time":1700000000,"end_time":1700000060.5,'
    b'"query":"{app=\\"a\\"}","status":"received","created_at":1700000100,"user_id":""}]'
)


@pytest.fixture
def requests(monkeypatch):
    requests = []

    def respond(_, method, path, **__):
        requests.append((method, path))
        return LISTED

    monkeypatch.setattr(Connections, "request", respond)
    return requests


def test_delete_requests_are_created_listed_and_cancelled(run, requests):
    """Connection options may precede the command, as with logcli."""
    created = run("delete", "create", "{}", "--from=1700000000", "--to=1700000060")
    listed = run("--org-id=t", "delete", "list")
    cancelled = run("delete", "cancel", "7b6d01aa", "--force")

    assert [each[0] for each in (created, listed, cancelled)] == [0, 0, 0]
    assert requests == [
        ("POST", f"{PATH}?query=%7B%7D&start=1700000000&end=1700000060"),
        ("GET", PATH),
        ("DELETE", f"{PATH}?request_id=7b6d01aa&force=true"),
    ]
    assert "7b6d01aa" in listed[1]
    assert '{app="a"}' in listed[1]


def test_create_requires_a_start_time(run, requests):
    """There is no default, because deletion may be irreversible."""
    status, _, err = run("delete", "create", "{}")

    assert status == 2
    assert "--from or --since" in err
    assert requests == []
