"""The delete store keeps each tenant's delete requests in the object store."""

import pytest
from fakes.memory_store import MemoryStore

from loki_py.deletion import store as store_module
from loki_py.deletion.requests import RequestState, decode_request, encode_request
from loki_py.deletion.store import DeleteStore
from loki_py.errors import CorruptData, DataUnreadable, LimitExceeded

S = 1_000_000_000
NOW = 1_700_000_000 * S


@pytest.fixture
def objects():
    return MemoryStore()


@pytest.fixture
def requests(objects):
    return DeleteStore(objects)


def create(requests, query='{app="a"}', *, tenant="t", at=0):
    return requests.create(
        tenant, query, start_ns=NOW - 60 * S, end_ns=NOW, now_ns=NOW + at * S
    )


def listed(requests, tenant="t"):
    return [(each.request, each.state) for each in requests.list(tenant)]


def test_requests_are_listed_in_order_of_creation(requests):
    """The oldest request comes first, and other tenants' requests are not listed."""
    first = create(requests)
    second = create(requests, '{app="a"} |= "x"', at=1)
    create(requests, tenant="t2")

    assert listed(requests) == [
        (first, RequestState.RECEIVED),
        (second, RequestState.RECEIVED),
    ]


def test_another_process_lists_the_same_requests(objects, requests):
    """No state is private to the process that accepted the request."""
    request = create(requests)

    assert listed(DeleteStore(objects)) == [(request, RequestState.RECEIVED)]


def test_a_cancelled_request_is_not_listed(requests):
    """The request stays cancelled even if it is marked as processed later."""
    request = create(requests)
    requests.mark("t", request.id, RequestState.CANCELLED)
    requests.mark("t", request.id, RequestState.PROCESSED)

    assert listed(requests) == []
    assert requests.find("t", request.id) is None


def test_a_processed_request_is_listed_as_processed(requests):
    """A processed request stays in force, to hide matching entries that arrive late."""
    request = create(requests)
    requests.mark("t", request.id, RequestState.PROCESSED)

    assert listed(requests) == [(request, RequestState.PROCESSED)]
    assert requests.find("t", request.id) == (RequestState.PROCESSED, NOW)


def test_a_damaged_request_is_an_error_until_it_is_cancelled(objects, requests):
    """Nobody knows what a damaged request deletes, so no query could be trusted."""
    request = create(requests)
    [key] = objects.list("t/deletes/")
    objects.put(key, b"{")

    with pytest.raises(DataUnreadable, match=request.id):
        requests.list("t")
    requests.mark("t", request.id, RequestState.CANCELLED)
    assert listed(requests) == []


def test_number_of_delete_requests_is_limited(requests, monkeypatch):
    """The limit exists because every query checks all of its tenant's requests."""
    monkeypatch.setattr(store_module, "REQUESTS_MAX", 1)
    create(requests)

    with pytest.raises(LimitExceeded, match="1 delete requests; limit is 1"):
        create(requests)


def test_a_request_file_round_trips_and_a_broken_one_is_rejected(requests):
    """Files of a later version and files with an invalid query are rejected too."""
    data = encode_request(create(requests))

    assert encode_request(decode_request(data)) == data
    for broken in (
        data[:-1],
        data.replace(b'"version":1', b'"version":2'),
        data.replace(b"{app", b"{{app"),
        data.replace(b'"id"', b'"ix"'),
        data.replace(b"{app", b"{apq"),
        data.replace(b"{app", b"{\xffpp"),
        data.replace(b'"end_ns":', b'"end_ns":1'),
    ):
        with pytest.raises(CorruptData):
            decode_request(broken)


def test_future_dated_request_does_not_shift_the_creation_time_of_the_next_one(
    requests,
):
    create(requests, at=365 * 86_400)

    later = create(requests, at=5)

    assert later.created_ns == NOW + 5 * S
    assert requests.find("t", later.id) == (RequestState.RECEIVED, NOW + 5 * S)


def test_request_created_by_size_retention_of_an_old_release_is_ignored(
    objects, requests
):
    create(requests)
    [key] = objects.list("t/deletes/")
    objects.put(key, objects.get(key).replace(b'"by":""', b'"by":"retention_bytes"'))

    assert listed(DeleteStore(objects)) == []
