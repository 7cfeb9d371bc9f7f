"""The audit log: admin calls, logins, refused requests and, on request, reads."""

import asyncio
import os
import re
from collections import Counter
from dataclasses import dataclass, field
from functools import partial
from typing import BinaryIO

import msgspec

from loki_py.base.runtime.clock import Clock, SystemClock
from loki_py.base.runtime.logs import logger_of
from loki_py.config.units import print_time
from loki_py.errors import ConfigInvalid

ANONYMOUS = "anonymous"
REPEATS_S = 10.0
"""How often the number of repeated refusals is logged."""

CALLERS_MAX = 100
"""The maximum number of callers whose refused requests are counted separately.

Further callers are counted together, under the name `others`.
"""

QUERY_CHARS_MAX = 2_048
"""The maximum length of the request parameters in one line of the audit log."""

USER_CHARS_MAX = 256

_REFUSED = "access denied"
_SECRET_NAMES = re.compile("(?i)token|password|secret|authorization|api_?key|^code$")
_TOKENS = re.compile(r"lpy_[\w.-]+|eyJ[\w.-]+")
"""Matches our own tokens and JWTs."""

_log = logger_of("audit")
_MODE = 0o640


class AuditedCall(msgspec.Struct, kw_only=True):
    """One line of the audit log; the field names are the line's JSON keys.

    Attributes:
        who: the name of a token or user, or `anonymous`.
        issuer: the identity provider that knows the user by that name.
        client: the address that the request came from.
        query: parameters of the path, the URL and a form, without secrets.
        repeats: how often the same request was refused since the last line.
    """

    who: str = ANONYMOUS
    issuer: str = ""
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
        """Remove secrets and shorten long parameters."""
        self.query = without_secrets(self.query[:QUERY_CHARS_MAX])


class AuditedRead(AuditedCall, kw_only=True):
    """The line for a read; its `query` has the parameters other than `logql`.

    Attributes:
        logql: the query or the selectors.
        start, end: the time range after defaults were applied; "" if there is none.
        bytes: the size of the response as it was sent.
        restricted: whether selectors hid streams from the caller.
        unverified_grafana_user: the header `X-Grafana-User`, which any client can set.
    """

    logql: str = ""
    start: str = ""
    end: str = ""
    bytes: int = 0
    restricted: bool = False
    unverified_grafana_user: str = ""

    def __post_init__(self) -> None:
        """Remove secrets and shorten long parameters."""
        super().__post_init__()
        # A query that has run stays whole, or padding could hide it. The limits on a
        # request's size bound it.
        logql = self.logql[:QUERY_CHARS_MAX] if self.status == 400 else self.logql
        self.logql = _TOKENS.sub("<secret>", logql)
        self.unverified_grafana_user = self.unverified_grafana_user[:USER_CHARS_MAX]


@dataclass(frozen=True, slots=True)
class AuditLog:
    """Writes the audit log.

    Attributes:
        file: the file that JSON lines are appended to. If empty, calls are written to
            the server's log, at level `warn` so that the log level rarely hides them.
        has_reads: whether callers report reads too.
    """

    file: str = ""
    clock: Clock = field(default_factory=SystemClock)
    repeats_s: float = REPEATS_S
    has_reads: bool = False
    _repeats: Counter[tuple[str, ...]] = field(default_factory=Counter)

    def check_file(self) -> None:
        """Raise ConfigInvalid if the file cannot be written."""
        try:
            self._opened().close()
        except OSError as error:
            raise ConfigInvalid(f"security.audit_file: {error}") from None

    def note(self, call: AuditedCall) -> None:
        """Log an admin call, whether it succeeded or not."""
        self._note("admin call", call)

    def note_login(self, call: AuditedCall) -> None:
        self._note("login", call)

    def note_read(self, call: AuditedRead) -> None:
        self._note("read", call)

    def note_refused(self, call: AuditedCall) -> None:
        """Log a refused request.

        Repeated refusals of one caller are logged only as a periodic count, so that a
        flood of requests does not drown out other log lines.
        """
        key = _key_of(call)
        if key not in self._repeats and len(self._repeats) >= CALLERS_MAX:
            call = AuditedCall(who="others", status=call.status)
            key = _key_of(call)
        if key in self._repeats:
            self._repeats[key] += 1
            return
        self._log_refused(call)

    def _log_refused(self, call: AuditedCall) -> None:
        self._repeats[_key_of(call)] = 0
        self._note(_REFUSED, call)
        loop = asyncio.get_running_loop()
        loop.call_later(self.repeats_s, self._log_repeats, call)

    def _log_repeats(self, call: AuditedCall) -> None:
        call.repeats = self._repeats.pop(_key_of(call))
        if call.repeats:
            self._log_refused(call)

    def _note(self, event: str, call: AuditedCall) -> None:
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
            _log.error("cannot write the audit file", error=str(error), **fields)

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


def _key_of(call: AuditedCall) -> tuple[str, ...]:
    return call.who, call.client, call.route, str(call.status)
