"""Delete requests in the object store; empty marker objects record their state.

    <tenant>/deletes/<ulid>-<id>.request      what is to be deleted
    <tenant>/deletes/<ulid>-<id>.cancelled    it is not, after all
    <tenant>/deletes/<ulid>-<id>.processed    it is gone from all packs

Keys ascend with the time of the requests, and a listing tells the state of each.

Blocking; called on worker threads.
"""

import os
import re
from collections.abc import Sequence

from loki_py.deletion.requests import (
    DeleteRequest,
    ListedRequest,
    RequestState,
    decode_request,
    encode_request,
)
from loki_py.errors import CorruptData, DataUnreadable, LimitExceeded, ObjectNotFound
from loki_py.model.object_keys import made_ns_of, prefix_of
from loki_py.runtime.clock import new_ulid
from loki_py.storage.abc import ObjectStore

REQUESTS_MAX = 10_000
"""Requests of a tenant that are not cancelled: every query looks at them."""

_ID_BYTES = 4
_NAME = re.compile(r"[0-9A-Z]{26}-[0-9a-f]{8}\.(request|cancelled|processed)")


def marker_of(key: str, state: RequestState) -> str:
    """Return the key of the marker that a request is in another state."""
    return f"{key.rpartition('.')[0]}.{state.value}"


def id_of(key: str) -> str:
    return key.rpartition("-")[2].partition(".")[0]


class DeleteStore:
    """The delete requests of all tenants.

    Files never change, so those that were read are kept as long as their requests
    are listed.
    """

    def __init__(self, store: ObjectStore) -> None:
        self._store = store
        self._read: dict[str, dict[str, DeleteRequest]] = {}

    def create(
        self,
        tenant: str,
        query: str,
        *,
        start_ns: int,
        end_ns: int,
        now_ns: int,
        by: str = "",
    ) -> DeleteRequest:
        """Store a request, and return it.

        Args:
            by: the limit that asks for it, "" if the tenant does.

        Raises: LimitExceeded, Unavailable.
        """
        live = self._live(tenant)
        if len(live) >= REQUESTS_MAX:
            raise LimitExceeded(f"{len(live)} delete requests; limit is {REQUESTS_MAX}")
        # The compactor notes until when requests are carried out, so none may seem
        # older than those before it, whatever the clock does.
        ulid = new_ulid(now_ns, after=max(live, default=""))
        request = DeleteRequest(
            id=os.urandom(_ID_BYTES).hex(),
            query=query,
            start_ns=start_ns,
            end_ns=end_ns,
            created_ns=max(now_ns, made_ns_of(ulid)),
            by=by,
        )
        name = f"{ulid}-{request.id}.{RequestState.RECEIVED.value}"
        self._store.put(
            f"{prefix_of(tenant, 'deletes')}{name}", encode_request(request)
        )
        return request

    def list(self, tenant: str) -> Sequence[ListedRequest]:
        """Return all requests that are not cancelled, the oldest first.

        Raises: DataUnreadable if a file is damaged; Unavailable.
        """
        live = self._live(tenant)
        known = self._read.get(tenant, {})
        read = {key: known.get(key) or self._get(key) for key in live}
        self._read[tenant] = read
        if not read:
            self._read.pop(tenant, None)
        return [ListedRequest(read[key], state) for key, state in live.items()]

    def find(self, tenant: str, request_id: str) -> tuple[RequestState, int] | None:
        """Return a request's state and creation time; None if cancelled or unknown.

        Its file is not read, so that damaged ones can be cancelled.

        Raises: Unavailable.
        """
        for key, state in self._live(tenant).items():
            if id_of(key) == request_id:
                return state, made_ns_of(key.rpartition("/")[2])
        return None

    def mark(self, tenant: str, request_id: str, state: RequestState) -> None:
        """Note that the request is cancelled or processed; unknown ids are fine."""
        for key in self._live(tenant):
            if id_of(key) == request_id:
                self._store.put(marker_of(key, state), b"")

    def _live(self, tenant: str) -> dict[str, RequestState]:
        """Return the state of requests that are not cancelled by key, oldest first."""
        states: dict[str, RequestState] = {}
        # In sorted keys `.cancelled` comes before `.processed`, and the first one wins.
        for key in sorted(self._store.list(prefix_of(tenant, "deletes"))):
            if name := _NAME.fullmatch(key.rpartition("/")[2]):
                request = marker_of(key, RequestState.RECEIVED)
                states.setdefault(request, RequestState(name[1]))
        return {k: s for k, s in states.items() if s is not RequestState.CANCELLED}

    def _get(self, key: str) -> DeleteRequest:
        try:
            return decode_request(self._store.get(key))
        except (CorruptData, ObjectNotFound) as error:
            raise DataUnreadable(
                f"delete request {id_of(key)} can not be read, so nobody knows what it "
                f"deletes; cancel it to go on without it: {key}: {error}"
            ) from error
