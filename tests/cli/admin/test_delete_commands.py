"""`loki-py delete` asks what logcli asks."""

import pytest

from loki_py.client.connection import Connections

PATH = "/loki/api/v1/delete"
LISTED = (
    b'[{"request_id":"7b6d01aa","start_time":1700000000,"end_time":1700000060.5,'
    b'"query":"{app=\\"a\\"}","status":"received","created_at":1700000100,"user_id":""}]'
)


@pytest.fixture
def asked(monkeypatch):
    asked = []

    def answer(_, method, path, **__):
        asked.append((method, path))
        return LISTED

    monkeypatch.setattr(Connections, "request", answer)
    return asked


def test_requests_are_made_listed_and_cancelled(run, asked):
    """Options of the connection may stand in front, as with logcli."""
    made = run("delete", "create", "{}", "--from=1700000000", "--to=1700000060")
    shown = run("--org-id=t", "delete", "list")
    ended = run("delete", "cancel", "7b6d01aa", "--force")

    assert [each[0] for each in (made, shown, ended)] == [0, 0, 0]
    assert asked == [
        ("POST", f"{PATH}?query=%7B%7D&start=1700000000&end=1700000060"),
        ("GET", PATH),
        ("DELETE", f"{PATH}?request_id=7b6d01aa&force=true"),
    ]
    assert "7b6d01aa" in shown[1]
    assert '{app="a"}' in shown[1]


def test_how_far_back_is_never_guessed(run, asked):
    """What is deleted may not come back."""
    status, _, err = run("delete", "create", "{}")

    assert status == 2
    assert "--from or --since" in err
    assert asked == []
