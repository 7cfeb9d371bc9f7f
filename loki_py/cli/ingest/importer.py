"""Run an import from the command line: send, show progress, and print a summary."""

import contextlib
import json
import signal
import sys
import threading
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass
from urllib.parse import urlencode

from rich.console import Console
from rich.progress import DownloadColumn, Progress, TransferSpeedColumn

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.encoding.typed_json import decoder_of
from loki_py.base.time_units import DAY_NS, NS_PER_S
from loki_py.cli.connection import Connection
from loki_py.cli.terminal import say
from loki_py.client.bodies import JSON_HEADERS
from loki_py.client.connection import Connections, RequestFailed
from loki_py.errors import ValidationFailed
from loki_py.importing.checkpoints import Checkpoints, default_folder
from loki_py.importing.pipeline import Import, ImportItem, Totals
from loki_py.model.backfill import BACKFILL_PATH, RETENTION, VERBATIM, BackfillResult
from loki_py.model.batch import EntryBatch
from loki_py.wire.push.encoding import encode_push

RETRIES = 10

PROGRESS_S = 10
"""The interval between progress lines if there is no terminal for a progress bar."""

LINKS_MAX = 3

LINK_DAYS_MAX = 28
"""The link shows at most the last days of an import, because a store with default
limits refuses queries over more than 30."""

_NO_ENTRIES = b'{"streams":[{"stream":{"job":"import"},"values":[]}]}'


@dataclass(frozen=True, slots=True)
class HttpSink:
    """A `pipeline.Sink` that posts batches to a store's backfill route."""

    client: Connections
    is_verbatim: bool = False

    def __call__(self, tenant: str, batch: EntryBatch) -> BackfillResult:
        try:
            return self._post(tenant, encode_push(batch))
        except RequestFailed as error:
            if error.status == 413 and len(batch) > 1:  # a proxy may have a low limit
                half = len(batch) // 2
                result = self(tenant, batch.slice(0, half))
                result.add(self(tenant, batch.slice(half, len(batch))))
                return result
            if error.status in {400, 413}:
                return BackfillResult(refused=len(batch), errors=[str(error)])
            raise

    def check_tenants_separate(self, tenants: Collection[str]) -> None:
        """Raise if the store refuses a tenant, or would merge several tenants."""
        found = {self._post(tenant, _NO_ENTRIES).tenant for tenant in tenants}
        if len(found) < len(tenants):
            raise ValidationFailed(
                f"the store would mix the tenants {', '.join(sorted(tenants))}; start "
                "it with --tenants, or choose one with --tenant"
            )

    def _post(self, tenant: str, body: bytes) -> BackfillResult:
        headers = JSON_HEADERS | ({"X-Scope-OrgID": tenant} if tenant else {})
        path = f"{BACKFILL_PATH}?{VERBATIM}" if self.is_verbatim else BACKFILL_PATH
        try:
            response = self.client.post(path, body, headers)
        except RequestFailed as error:
            if error.status == 404:
                message = f"{error}; imports need a loki_py that has {BACKFILL_PATH}"
                raise RequestFailed(message, status=404) from None
            raise
        return decoder_of(BackfillResult).decode(response)


def run_import(
    items: Sequence[ImportItem],
    connection: Connection,
    *,
    quiet: bool,
    resumes: bool,
    is_verbatim: bool = False,
    stop: threading.Event | None = None,
) -> int:
    """Import the items and print the counts; return the exit status.

    Args:
        stop: ends the items that are pipes; if there are any, a signal sets it.

    Raises: RequestFailed if the store cannot be reached or rejects the whole import.
    """
    client = connection.client(retries_max=RETRIES)
    if connection.retries < 0:
        _check_reachable(client)
    sink = HttpSink(client, is_verbatim)
    command = json.dumps(
        [client.server.url, connection.org_id, [i.name for i in items]]
    )
    stop, has_pipes = stop or threading.Event(), any(item.is_live for item in items)
    with (
        _stopping_on_signals(stop) if has_pipes else contextlib.nullcontext(),
        contextlib.closing(client),
        Checkpoints(default_folder(), command, resumes=resumes) as checkpoints,
        _progress(sum(item.size_bytes for item in items), quiet=quiet) as on_progress,
    ):
        sink.check_tenants_separate({item.tenant for item in items} - {""})
        report = lambda item, message: say(f"{item.name}: {message}")  # noqa: E731
        totals = Import(sink, checkpoints, report, on_progress, stop.is_set).run(items)
    tenants = sorted({item.tenant or connection.org_id for item in items})
    for line in _summary_of(totals, client.server.url, tenants):
        print(line)
    return 1 if totals.failed else 0


@contextlib.contextmanager
def _stopping_on_signals(stop: threading.Event) -> Iterator[None]:
    """Let SIGTERM or Ctrl-C set the event; a second signal acts as usual."""

    def restore() -> None:
        for number, handler in before.items():
            signal.signal(number, handler)

    def on_signal(*_: object) -> None:
        restore()
        stop.set()

    before = {n: signal.signal(n, on_signal) for n in (signal.SIGTERM, signal.SIGINT)}
    try:
        yield
    finally:
        restore()


def _check_reachable(client: Connections) -> None:
    """Report a wrong address at once, not after minutes of retries."""
    try:
        client.request("GET", "/ready")
    except RequestFailed as error:
        if not error.status:
            raise


@contextlib.contextmanager
def _progress(total_bytes: int, *, quiet: bool) -> Iterator[Callable[[int], None]]:
    """Yield a callback that displays how many bytes have been read."""
    if sys.stderr.isatty() and not quiet:
        columns = (
            *Progress.get_default_columns(),
            DownloadColumn(),
            TransferSpeedColumn(),
        )
        with Progress(*columns, console=Console(stderr=True), transient=True) as bar:
            task = bar.add_task("importing", total=total_bytes or None)
            yield lambda done_bytes: bar.update(task, completed=done_bytes)
        return
    next_s = time.monotonic() + PROGRESS_S

    def show(done_bytes: int) -> None:
        nonlocal next_s
        if total_bytes and not quiet and time.monotonic() >= next_s:
            next_s = time.monotonic() + PROGRESS_S
            say(f"{done_bytes / 1e6:,.0f} of {total_bytes / 1e6:,.0f} MB read")

    yield show


def _summary_of(totals: Totals, url: str, tenants: Sequence[str]) -> Iterator[str]:
    result = totals.result
    yield (
        f"{totals.read} entries read, {result.stored + totals.resumed} stored, "
        f"{totals.skipped + result.refused} skipped"
    )
    if totals.lines.read:
        yield f"lines: {totals.lines}"
    counts = {
        "with errors": totals.failed,
        "skipped as binary or without times": totals.not_logs,
        "finished by an interrupted run": totals.finished_before,
    }
    more = "".join(f", {count} {what}" for what, count in counts.items() if count)
    yield f"sources: {totals.sources}{more}"
    if totals.in_machine_zone:
        yield (
            f"zone: times without an offset were read in this machine's zone, "
            f"{time.strftime('%Z')} (--timezone)"
        )
    if totals.resumed:
        yield f"resumed: an interrupted run had stored {totals.resumed} of the entries"
    for cause, count in result.hidden.items():
        if cause == RETENTION:
            yield f"{count} entries are older than the store's retention, and hidden"
        else:
            yield (
                f"{count} entries are hidden by a delete request; to keep them, run "
                f"`loki-py delete cancel --force {cause}` and import again"
            )
    if totals.bounds_ns is not None and result.stored + totals.resumed:
        first_ns, last_ns = totals.bounds_ns
        if last_ns - first_ns > LINK_DAYS_MAX * DAY_NS:
            yield (
                f"the entries begin on {print_time(first_ns)[:10]}; the link shows "
                f"their last {LINK_DAYS_MAX} days"
            )
        yield from (_link_of(totals, url, tenant) for tenant in tenants[:LINKS_MAX])


def _link_of(totals: Totals, url: str, tenant: str) -> str:
    """Return a web UI link that shows the imported entries."""
    assert totals.bounds_ns is not None
    first_ns, last_ns = totals.bounds_ns
    pairs = sorted(totals.shared_labels or ())
    matchers = ", ".join(f"{k}={json.dumps(v, ensure_ascii=False)}" for k, v in pairs)
    state = {
        "tenant": tenant,
        "query": matchers and f"{{{matchers}}}",
        "from": print_time(max(first_ns, last_ns - LINK_DAYS_MAX * DAY_NS)),
        "to": print_time(last_ns + NS_PER_S),
    }
    return f"{url.rstrip('/')}/?{urlencode({k: v for k, v in state.items() if v})}"
