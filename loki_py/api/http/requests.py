"""A request class that merges URL and form parameters, as Go's net/http does.

A route therefore declares its parameters once, as FastAPI's `Query`, and accepts them
both in the URL of a GET and in the form of a POST.
"""

import re
from collections.abc import Iterable
from contextlib import AbstractAsyncContextManager, ExitStack, nullcontext
from dataclasses import dataclass
from typing import Any
from urllib.parse import parse_qsl

from starlette.datastructures import QueryParams
from starlette.requests import Request

from loki_py.api.auth.access import Caller
from loki_py.api.backends import Backends
from loki_py.api.context import ApiContext, TokenWatch
from loki_py.api.http.bodies import BodyReservation, BytesInFlight, read_body
from loki_py.base.runtime.scheduler import Job
from loki_py.errors import ValidationFailed
from loki_py.model.labels import quote
from loki_py.querier.running import RunningQuery

FORM_TYPE = "application/x-www-form-urlencoded"
BODY_BYTES_MAX = 10 << 20
"""The maximum size of a request body; Go has the same limit for forms."""

FIELDS_MAX = 10_000
"""The maximum number of parameters in a query string or a form."""

FORMS_BYTES_MAX = 64 << 20
"""The limit on the total size of all form bodies that are being read."""

RESPONSES_BYTES_MAX = 512 << 20
"""The limit on the total size of all responses that are being sent.

Each response counts as at most half of this limit, however large it is.
"""

LOGQL_PARAMETERS = {"query", "match", "match[]", "regexp", "id"}

LISTENER = "loki_py.listener"
"""The key of the `ListenerState` in the scope of a request."""

_BAD_ESCAPE = re.compile(r"%(?![0-9a-fA-F]{2}).{0,2}", re.DOTALL)


@dataclass(frozen=True, slots=True)
class ListenerState:
    """The state that all requests of one listener share.

    Attributes:
        forms, responses: the memory quotas for request bodies and for responses, shared
            by all tenants.
    """

    context: ApiContext
    backends: Backends
    forms: BytesInFlight
    responses: BytesInFlight


class Parameters(QueryParams):
    """Request parameters; if a name is repeated, its first value wins, not its last."""

    def __init__(self, pairs: Iterable[tuple[str, str]] = ()) -> None:
        super().__init__(in_order := list(pairs))
        self._first = dict(reversed(in_order))

    def __getitem__(self, name: str) -> str:
        return self._first[name]

    def get(self, name: str, default: Any = None) -> Any:
        return self._first.get(name, default)


class LokiRequest(Request):
    """A request whose parameters come from both its URL and its form body.

    Attributes:
        parameters: empty until `read` has returned.
        caller: the sender, set once the access check has passed.
        times_ns: the start and end that a read asks for, for the audit log.
        ended: why a tail has ended, for the audit log.
        right: aborts the response when the caller loses access.
        holding: the memory reservation for its response.
        query: tracks it while it runs, if its route reads lines.
        job: charges the request's work on threads to the request's tenant.
        until_sent: is closed when the response has ended.
    """

    parameters = Parameters()
    caller = Caller()
    times_ns: tuple[int, ...] = ()
    ended = ""
    query: RunningQuery | None = None
    right: TokenWatch
    holding: BodyReservation
    job: Job
    until_sent: ExitStack

    @property
    def listener(self) -> ListenerState:
        listener: ListenerState = self.scope[LISTENER]
        return listener

    @property
    def context(self) -> ApiContext:
        return self.listener.context

    @property
    def backends(self) -> Backends:
        return self.listener.backends

    @property
    def query_params(self) -> QueryParams:
        """FastAPI reads the values of `Query` parameters from here."""
        return self.parameters

    @property
    def logql(self) -> str:
        """What is searched for; a line for each of the LOGQL_PARAMETERS."""
        pairs = self.parameters.multi_items()
        return "\n".join(value for name, value in pairs if name in LOGQL_PARAMETERS)

    def header_of(self, name: str) -> str:
        """Return a header as UTF-8; Starlette decodes it as Latin-1."""
        return self.headers.get(name, "").encode("latin-1").decode(errors="replace")

    def note_times(self, start_ns: int, end_ns: int) -> None:
        self.times_ns = start_ns, end_ns
        if self.query is not None:
            self.query.record.start_ns, self.query.record.end_ns = self.times_ns

    def note_error(self, error: Exception) -> None:
        if self.query is not None:
            self.query.fail(error)

    def stoppable(self) -> AbstractAsyncContextManager[None]:
        """See `RunningQuery.stoppable`; other requests cannot be stopped."""
        return nullcontext() if self.query is None else self.query.stoppable()

    def now_ns(self) -> int:
        """Return the current time in unix nanoseconds, from the process's clock."""
        return self.context.clock.now_ns()

    async def read(
        self, bodies: BytesInFlight, *, has_body: bool, may_be_form: bool = True
    ) -> None:
        """Read the parameters; read the body if it is a form or the route needs it.

        Args:
            bodies: the shared quota that the body counts against while it is read.
            may_be_form: whether a body with a form's content type is parsed as one.

        Raises: the errors of `read_body` and `parameters_of`.
        """
        query = self.scope["query_string"].decode("latin-1")
        kind = self.headers.get("content-type", "").partition(";")[0].strip().lower()
        is_form = may_be_form and kind == FORM_TYPE
        is_form = is_form and self.method not in {"GET", "HEAD"}
        body = b""
        if is_form or has_body:
            length = self.headers.get("content-length", "")
            with BodyReservation(bodies, self.caller.tenant) as holding:
                body = await read_body(
                    self.receive,
                    holding,
                    declared=int(length) if length.isdecimal() else -1,
                    bytes_max=BODY_BYTES_MAX,
                )
            self._body = body  # FastAPI reads its body parameters from here
        self.parameters = parameters_of(query, body if is_form else b"")


def parameters_of(query: str, form: bytes = b"") -> Parameters:
    """Return the parameters of a form body, followed by those of a query string.

    Raises: ValidationFailed if a percent escape is invalid.
    """
    pairs: list[tuple[str, str]] = []
    for text in filter(None, (form.decode("utf-8", "replace"), query)):
        broken = _BAD_ESCAPE.search(text)
        if broken:
            raise ValidationFailed(f"invalid URL escape {quote(broken[0])}")
        try:
            pairs += parse_qsl(
                text,
                keep_blank_values=True,
                errors="replace",
                max_num_fields=FIELDS_MAX,
            )
        except ValueError:
            raise ValidationFailed(
                f"more than {FIELDS_MAX} request parameters"
            ) from None
    return Parameters(pairs)
