"""Remember the recent refusals of this process, and log them at a limited rate.

Used on one event loop.
"""

from collections import Counter
from collections.abc import Callable

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.base.time_units import DAY_NS, MINUTE_NS, NS_PER_S
from loki_py.distributor import refusals
from loki_py.distributor.remedies import REMEDIES, UNKNOWN
from loki_py.distributor.sender import Origin
from loki_py.errors import IngestionRateExceeded, LabelsInvalid, RequestRejected
from loki_py.model.refusals import Refusal, RefusedSender
from loki_py.model.tallies import Tallies

REFUSALS_MAX = 500
"""How many pairs of tenant and reason are remembered; the oldest are dropped."""

RECENT_NS = DAY_NS
"""A pair is forgotten after this long without a refusal."""

TEXT_CHARS_MAX = 500
"""Longer labels and details are truncated."""

LOGGED_NS = MINUTE_NS
"""Each pair is logged at most once in this time."""

LOGGED_PER_S_MAX = 10

_REASON_OF_STATUS = {
    400: refusals.INVALID_REQUEST,
    401: refusals.UNAUTHORIZED,
    403: refusals.FORBIDDEN,
    413: refusals.BODY_TOO_LARGE,
    415: refusals.INVALID_REQUEST,
}

_log = logger_of("push")


class RefusalLog:
    """The bounded list of recent refusals.

    Args:
        is_logged: returns whether a tenant's refusals are written to the log.

    Attributes:
        amounts: the refused entries and bytes of each tenant.
    """

    def __init__(
        self, clock: Clock, is_logged: Callable[[str], bool] = lambda _: True
    ) -> None:
        self._clock = clock
        self._is_logged = is_logged
        self.amounts = Tallies(clock.now_ns())
        self._refusals: dict[tuple[str, str], Refusal] = {}  # oldest first
        self._next_log_ns: dict[tuple[str, str], int] = {}  # monotonic
        self._logged_in_second = Counter[int]()

    def note(
        self,
        tenant: str,
        reason: str,
        origin: Origin,
        *,
        entries_count: int = 0,
        size_bytes: int = 0,
        stream: str = "",
        detail: str = "",
    ) -> None:
        """Record that one push had entries refused for a reason."""
        key = (tenant, reason)
        now_ns = self._clock.now_ns()
        self.amounts.add(tenant, (entries_count, size_bytes), now_ns=now_ns)
        names = origin.shown_address(), _cut(origin.token), _cut(stream)
        sender = RefusedSender(*names, now_ns)
        found = Refusal(*key, entries_count, 1, now_ns, now_ns, (sender,), _cut(detail))
        before = self._refusals.pop(key, None)
        if before is not None and now_ns - before.last_ns < RECENT_NS:
            found = before.plus(found)
        self._refusals[key] = found
        if len(self._refusals) > REFUSALS_MAX:
            oldest = next(iter(self._refusals))
            del self._refusals[oldest]
            self._next_log_ns.pop(oldest, None)
        if self._is_logged(tenant) and self._may_log(key):
            _log_refusal(found)

    def note_error(self, tenant: str, origin: Origin, error: RequestRejected) -> None:
        """Record a push that was refused as a whole, before its entries were checked.

        Other errors are ignored, because their entries were counted as discards.
        """
        if error.reasons or isinstance(error, IngestionRateExceeded):
            return
        if isinstance(error, LabelsInvalid):
            invalid = refusals.INVALID_LABELS
            self.note(tenant, invalid, origin, stream=error.labels, detail=str(error))
        elif reason := _REASON_OF_STATUS.get(error.status):
            # The message about a malformed body may quote a line.
            may_quote = tenant and reason == refusals.INVALID_REQUEST
            self.note(tenant, reason, origin, detail="" if may_quote else str(error))

    def recent(self) -> list[Refusal]:
        since_ns = self._clock.now_ns() - RECENT_NS
        return [each for each in self._refusals.values() if each.last_ns > since_ns]

    def _may_log(self, key: tuple[str, str]) -> bool:
        now_ns = self._clock.monotonic_ns()
        count = self._logged_in_second[now_ns // NS_PER_S]
        if now_ns < self._next_log_ns.get(key, now_ns) or count >= LOGGED_PER_S_MAX:
            return False
        self._next_log_ns[key] = now_ns + LOGGED_NS
        self._logged_in_second = Counter({now_ns // NS_PER_S: count + 1})
        return True


def _cut(text: str) -> str:
    return text if len(text) <= TEXT_CHARS_MAX else text[:TEXT_CHARS_MAX] + "…"


def _log_refusal(refusal: Refusal) -> None:
    sender = refusal.senders[0]
    fields = {
        "tenant": refusal.tenant,
        "reason": refusal.reason,
        "stream": sender.stream,
        "address": sender.address,
        "token": sender.token,
        "detail": refusal.detail,
        "setting": REMEDIES.get(refusal.reason, UNKNOWN).setting,
        "lines": refusal.entries_count,
        "pushes": refusal.pushes_count,
    }
    _log.warning("push refused", **{name: v for name, v in fields.items() if v})
