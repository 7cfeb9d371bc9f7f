"""Delete requests in the object store; empty marker objects record their state.

    <tenant>/deletes/<ulid>-<id>.request      what is to be deleted
    <tenant>/deletes/<ulid>-<id>.cancelled    it has no effect any more
    <tenant>/deletes/<ulid>-<id>.processed    its entries are in no live file
    <tenant>/deletes/<ulid>-<id>.erased       the hidden files are destroyed too
    <tenant>/deletes/<ulid>-<id>.lost         its file had vanished

Keys ascend with the time of the requests, and a listing shows the state of each.

Blocking; called on pool threads.
"""

import os
import re
from collections.abc import Collection, Mapping, Sequence

from loki_py.base.encoding.ulid import created_ns_of
from loki_py.base.runtime.clock import new_ulid
from loki_py.base.runtime.logs import logger_of
from loki_py.base.time_units import NS_PER_S
from loki_py.deletion.requests import (
    DeleteRequest,
    ListedRequest,
    RequestState,
    decode_request,
    encode_request,
)
from loki_py.errors import (
    CorruptData,
    DataUnreadable,
    LimitExceeded,
    ObjectNotFound,
    UnknownVersion,
)
from loki_py.model.losses import Loss, Span
from loki_py.model.object_keys import prefix_of
from loki_py.storage.abc import ObjectStore
from loki_py.storage.confirmed import put_confirmed
from loki_py.storage.ledger import Ledger

REQUESTS_MAX = 10_000
"""Limit on a tenant's requests that are not cancelled, as every query checks them."""

_ID_BYTES = 4
_ORDER_NS = NS_PER_S
_NAME = re.compile(
    r"[0-9A-Z]{26}-[0-9a-f]{8}\.(request|cancelled|processed|erased|lost)"
)

log = logger_of("storage")


class RequestsLost(DataUnreadable):
    """Delete requests are gone or damaged. No response, even a partial one, is safe.

    Attributes:
        losses: one for each request.
    """

    losses: Sequence[Loss] = ()


def span_of(key: str) -> Span:
    """Return the timestamps that a request may concern, as far as its key shows."""
    return Span(end_ns=created_ns_of(key.rpartition("/")[2]) + _ORDER_NS)


def marker_of(key: str, state: RequestState) -> str:
    """Return the key of the marker object that records this state of a request."""
    return f"{key.rpartition('.')[0]}.{state.value}"


def id_of(key: str) -> str:
    return key.rpartition("-")[2].partition(".")[0]


def _live_of(states: Mapping[str, set[RequestState]]) -> dict[str, RequestState]:
    """Return the current state of the requests that are not cancelled."""
    processed = RequestState.PROCESSED
    return {
        key: processed if processed in found else RequestState.RECEIVED
        for key, found in states.items()
        if RequestState.CANCELLED not in found
    }


class DeleteStore:
    """The delete requests of all tenants.

    Request files never change, so each file is read once and then cached for as long as
    its request is listed.

    Args:
        ledger: gets each new object. In a directory, it also completes each listing.
    """

    def __init__(self, store: ObjectStore, ledger: Ledger | None = None) -> None:
        self._ledger = ledger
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
    ) -> DeleteRequest:
        """Store a request, and return it.

        Raises: LimitExceeded, Unavailable.
        """
        live = self._live(tenant)
        if len(live) >= REQUESTS_MAX:
            raise LimitExceeded(f"{len(live)} delete requests; limit is {REQUESTS_MAX}")
        # The new key sorts after the existing ones, even within one millisecond. Keys
        # from `bound` on are ignored: they come from a clock that was far ahead, and
        # would push the keys of all later requests into the future.
        bound = f"{prefix_of(tenant, 'deletes')}{new_ulid(now_ns + _ORDER_NS)}"
        ulid = new_ulid(now_ns, after=max((k for k in live if k < bound), default=""))
        request = DeleteRequest(
            id=os.urandom(_ID_BYTES).hex(),
            query=query,
            start_ns=start_ns,
            end_ns=end_ns,
            created_ns=max(now_ns, created_ns_of(ulid)),
        )
        name = f"{ulid}-{request.id}.{RequestState.RECEIVED.value}"
        self._put(tenant, prefix_of(tenant, "deletes") + name, encode_request(request))
        return request

    def list(self, tenant: str) -> Sequence[ListedRequest]:
        """Return all requests that are not cancelled, the oldest first.

        Raises: RequestsLost, Unavailable.
        """
        return self.list_with_erasing(tenant)[0]

    def list_with_erasing(
        self, tenant: str
    ) -> tuple[Sequence[ListedRequest], frozenset[str]]:
        """Return the result of `list`, and the ids of processed but unerased requests.

        Requests that earlier releases created for size limits are left out: they would
        hide later pushes, and the compactor applies the limits without them.

        Raises: RequestsLost, Unavailable.
        """
        states = self._states(tenant)
        live = _live_of(states)
        read = self._requests_at(tenant, live)
        return (
            [
                ListedRequest(read[k], state)
                for k, state in live.items()
                if k in read and not read[k].by
            ],
            frozenset(
                id_of(key)
                for key, found in states.items()
                if RequestState.PROCESSED in found and RequestState.ERASED not in found
            ),
        )

    def find(self, tenant: str, request_id: str) -> tuple[RequestState, int] | None:
        """Return a request's state and creation time; None if cancelled or unknown.

        The request's file is not read, so that a damaged request can be cancelled.

        Raises: Unavailable.
        """
        for key, state in self._live(tenant).items():
            if id_of(key) == request_id:
                return state, created_ns_of(key.rpartition("/")[2])
        return None

    def mark(self, tenant: str, request_id: str, state: RequestState) -> None:
        """Mark a request as cancelled or processed; unknown ids are ignored."""
        for key in self._live(tenant):
            if id_of(key) == request_id:
                self._put(tenant, marker_of(key, state))

    def mark_erased(self, tenant: str, request_ids: Collection[str]) -> None:
        """Mark requests as erased, even if they were cancelled meanwhile."""
        for key in self._states(tenant):
            if id_of(key) in request_ids:
                self._put(tenant, marker_of(key, RequestState.ERASED))

    def cancel_lost(self, tenant: str, loss_id: str) -> bool:
        """Cancel a request that cannot be read; return whether there is such a loss."""
        try:
            self.list(tenant)
        except RequestsLost as lost:
            if any(each.id == loss_id for each in lost.losses):
                self.mark(tenant, loss_id.partition("/")[2], RequestState.CANCELLED)
                return True
        return False

    def keys(self, tenant: str) -> set[str]:
        """List the tenant's requests and markers."""
        prefix = prefix_of(tenant, "deletes")
        listed = self._store.list(prefix)
        return {key for key in listed if _NAME.fullmatch(key.removeprefix(prefix))}

    def last_read(self, tenant: str) -> Collection[str]:
        """Return the keys of the requests that `list` has last read."""
        return self._read.get(tenant, {}).keys()

    def put_back(self, tenant: str, key: str, listed: Collection[str]) -> None:
        """Store a vanished object again, or else mark its request as lost."""
        lost = marker_of(key, RequestState.LOST)
        if request := self._read.get(tenant, {}).get(key):
            self._put(tenant, key, encode_request(request))
        elif key != marker_of(key, RequestState.RECEIVED):
            self._put(tenant, key)
        elif lost not in listed:
            self._put(tenant, lost)
        else:
            return
        log.error("an object of a delete request has vanished", key=key)

    def _put(self, tenant: str, key: str, data: bytes = b"") -> None:
        put_confirmed(self._store, key, data)
        if self._ledger is not None:
            self._ledger.keep(tenant, {key: span_of(key)})

    def _live(self, tenant: str) -> dict[str, RequestState]:
        return _live_of(self._states(tenant))

    def _states(self, tenant: str) -> dict[str, set[RequestState]]:
        """Return all states that each request has had, by its key, oldest first."""
        keys, states = self.keys(tenant), dict[str, set[RequestState]]()
        if self._ledger is not None:
            keys.update(self._ledger.expected_locally(tenant, "deletes"))
        for key in sorted(keys):
            request = marker_of(key, RequestState.RECEIVED)
            states.setdefault(request, set()).add(RequestState(key.rpartition(".")[2]))
        return states

    def _requests_at(
        self, tenant: str, keys: Collection[str]
    ) -> dict[str, DeleteRequest]:
        known, read, losses = self._read.get(tenant, {}), {}, []
        for key in keys:
            try:
                read[key] = known.get(key) or decode_request(self._store.get(key))
            except UnknownVersion as error:
                problem = error.problem_of(f"delete request {key}")
                raise DataUnreadable(problem) from error
            except (CorruptData, ObjectNotFound) as error:
                if not (self._ledger and self._ledger.may_expire(key)):
                    losses.append(_loss_of(tenant, key, error))
        self._read[tenant] = read
        if not read:
            self._read.pop(tenant, None)
        if losses:
            lost = RequestsLost(str(losses[0]))
            lost.losses = losses
            raise lost
        return read


def _loss_of(tenant: str, key: str, error: Exception) -> Loss:
    return Loss(
        f"{key.partition('/')[0]}/{id_of(key)}",
        f"delete request {id_of(key)} cannot be read, so it is unknown what it "
        f"deletes: {error}",
        f"restore {key} from a backup",
        tenant,
        is_of_entries=False,
    )
