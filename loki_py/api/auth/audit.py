"""The audit log: admin calls, logins, refused requests and, on request, reads."""

import asyncio
import os
import re
from dataclasses import dataclass, field
from functools import partial
from typing import BinaryIO

import msgspec
from msgspec.structs import replace

from loki_py.api.auth.rights import Principal
from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.runtime.clock import Clock, SystemClock
from loki_py.base.runtime.logs import AUDIT, logger_of
from loki_py.base.system.file_errors import explained
from loki_py.errors import ConfigInvalid

ANONYMOUS = "anonymous"
REPEATS_S = 10.0
"""How often the number of repeated refusals is logged."""

CALLERS_MAX = 100
"""The maximum number of callers whose refused requests are counted separately.

Further callers are counted together, under the name `others`.
"""

REQUESTS_EACH_MAX = 20
"""The maximum number of tenants and routes that are counted separately for a caller."""

QUERY_CHARS_MAX = 2_048
"""The maximum length of the parameters of a failed request in the audit log."""

USER_CHARS_MAX = 256

_REFUSED = "access denied"
_SECRET_NAMES = re.compile("(?i)token|password|secret|authorization|api_?key|^code$")
_WORD_START = r"(?:(?<![A-Za-z0-9])|(?<=%[0-9A-Fa-f]{2})|(?<=\\[nrt]))"
_TOKENS = re.compile(
    rf"{_WORD_START}(?:lpy_[\w.-]+|eyJ[\w.-]{{16,}})|lpy_[\w.-]{{43,}}", re.ASCII
)
"""Matches our tokens and JWTs at the start of a word, and our whole ones anywhere."""

type _Key = tuple[str, ...]

_log = logger_of(AUDIT)
_MODE = 0o640


class AuditedCall(msgspec.Struct, kw_only=True):
    """One line of the audit log; the field names are the line's JSON keys.

    Attributes:
        who: the name of a token or user, or `anonymous`.
        issuer, subject: the identity provider, and the user's unique id there.
        client: the address that the request came from.
        query: parameters of the path, the URL and a form, without secrets.
        repeats: how often the same request was refused since the last line.
    """

    who: str = ANONYMOUS
    issuer: str = ""
    subject: str = ""
    client: str = ""
    method: str = ""
    route: str = ""
    query: str = ""
    tenant: str = ""
    status: int
    repeats: int = 0
    time: str = ""
    event: str = ""

    def __post_init__(self) -> None:
        """Remove secrets, and shorten long parameters unless the call has worked."""
        has_worked = 200 <= self.status < 400
        query = self.query if has_worked else self.query[:QUERY_CHARS_MAX]
        self.query = without_secrets(query)

    def set_caller(self, principal: Principal) -> None:
        self.who, self.issuer = principal.name, principal.issuer
        self.subject = principal.subject


class AuditedRead(AuditedCall, kw_only=True):
    """The line for a read; its `query` has the parameters other than `logql`.

    Attributes:
        logql: the query or the selectors.
        start, end: the time range after defaults were applied; "" if there is none.
        bytes: the size of the response as it was sent.
        restricted: whether selectors hid streams from the caller.
        unverified_grafana_user: the header `X-Grafana-User`, which any client can set.
        ended: why a tail has ended; "" in the line for its start, and for other reads.
    """

    logql: str = ""
    start: str = ""
    end: str = ""
    bytes: int = 0
    restricted: bool = False
    unverified_grafana_user: str = ""
    ended: str = ""


@dataclass(frozen=True, slots=True)
class AuditLog:
    """Writes the audit log.

    Attributes:
        file: the file that JSON lines are appended to. If empty, calls are written to
            the server's log, whatever its level.
        has_reads: whether callers report reads too.
        of_main: in a worker, the log of the main process, which counts and writes.
    """

    file: str = ""
    clock: Clock = field(default_factory=SystemClock)
    repeats_s: float = REPEATS_S
    has_reads: bool = False
    of_main: AuditLog | None = None
    _repeats: dict[_Key, dict[_Key, AuditedCall]] = field(default_factory=dict)

    def check_file(self) -> None:
        """Raise ConfigInvalid if the file cannot be written."""
        try:
            self._opened().close()
        except OSError as error:
            raise ConfigInvalid(f"security.audit_file: {explained(error)}") from None

    def note(self, call: AuditedCall) -> None:
        """Log an admin call, whether it succeeded or not."""
        self.write("admin call", call)

    def note_login(self, call: AuditedCall) -> None:
        self.write("login", call)

    def note_read(self, call: AuditedRead) -> None:
        """Log a read without its secrets."""
        call.logql = _TOKENS.sub("<secret>", call.logql)
        call.unverified_grafana_user = call.unverified_grafana_user[:USER_CHARS_MAX]
        self.write("read", call)

    def note_refused(self, call: AuditedCall) -> None:
        """Log a refused request.

        Repeated refusals of one caller, tenant and route are logged only as a periodic
        count, so that a flood of requests does not drown out other log lines. A count
        has only the fields that all its requests share.
        """
        if self.of_main is not None:
            self.of_main.note_refused(call)
            return
        if _caller_of(call) not in self._repeats and len(self._repeats) >= CALLERS_MAX:
            call = AuditedCall(who="others", status=call.status)
        own = self._repeats.setdefault(_caller_of(call), {})
        if _request_of(call) not in own and len(own) >= REQUESTS_EACH_MAX:
            call = replace(call, method="", route="", query="", tenant="")
        first = own.setdefault(_request_of(call), call)
        if first is call:
            self.write(_REFUSED, call)
            self._count_repeats(call)
            return
        is_same = not first.repeats or first.query == call.query
        first.query = call.query if is_same else ""
        first.repeats += 1

    async def flush(self) -> None:
        """Log the counts of repeated refusals now, because the process stops."""
        for own in self._repeats.values():
            for call in own.values():
                self._log_repeats(call)

    def _count_repeats(self, call: AuditedCall) -> None:
        asyncio.get_running_loop().call_later(self.repeats_s, self._end_period, call)

    def _end_period(self, call: AuditedCall) -> None:
        if call.repeats:
            self._log_repeats(call)
            self._count_repeats(call)
            return
        own = self._repeats[_caller_of(call)]
        del own[_request_of(call)]
        if not own:
            del self._repeats[_caller_of(call)]

    def _log_repeats(self, call: AuditedCall) -> None:
        if call.repeats:
            self.write(_REFUSED, call)
            call.repeats = 0

    def write(self, event: str, call: AuditedCall) -> None:
        if self.of_main is not None:
            self.of_main.write(event, call)
            return
        if call.status >= 400:  # a token may have been sent as the tenant
            call = replace(call, tenant=_TOKENS.sub("<secret>", call.tenant))
        fields = msgspec.structs.asdict(call)
        del fields["time"], fields["event"]  # log events have their own
        if not self.file:
            _log.warning(event, **fields)
            return
        call.time, call.event = print_time(self.clock.now_ns()), event
        try:
            with self._opened() as file:
                file.write(msgspec.json.encode(call) + b"\n")
        except OSError as error:
            fields |= {"audit_event": event, "error": str(error)}
            _log.error("cannot write the audit file", **fields)

    def _opened(self) -> BinaryIO:
        """Open the file for one line, so that it may be moved away at any time."""
        return open(self.file, "ab", opener=partial(os.open, mode=_MODE))


def without_secrets(query: str) -> str:
    """Redact tokens, and the values of parameters whose names suggest a secret."""
    pairs = []
    for pair in query.split("&"):
        name, equals, _ = pair.partition("=")
        is_secret = equals and _SECRET_NAMES.search(name)
        pairs.append(f"{name}=<secret>" if is_secret else pair)
    return _TOKENS.sub("<secret>", "&".join(pairs))


def _caller_of(call: AuditedCall) -> _Key:
    return call.who, call.issuer, call.subject, call.client


def _request_of(call: AuditedCall) -> _Key:
    return call.method, call.route, call.tenant, str(call.status)
