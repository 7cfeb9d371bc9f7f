"""Send samples by Prometheus remote write, buffering them on disk until sent.

There is one queue for each pair of tenant and receiver, so no queue delays another.
Requests are sent in order and retried for hours until the receiver responds. If the
receiver rejects a request, its two halves are sent separately, so that bad samples do
not cause good samples to be dropped.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from urllib.parse import quote, unquote

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import backoff_s, end_task, supervise
from loki_py.base.time_units import NS_PER_MS, NS_PER_S
from loki_py.client.connection import RequestFailed
from loki_py.config.limits import Limits
from loki_py.config.ruler_schema import (
    RemoteWriteClientConfig,
    RulerConfig,
    with_overrides,
)
from loki_py.errors import ConfigInvalid, UnknownVersion
from loki_py.model.results import Labels
from loki_py.ruler.metrics import WriterMetrics
from loki_py.ruler.receivers import Receiver, RemoteWriteTargets
from loki_py.ruler.relabel import relabelled
from loki_py.ruler.sample_files import Closed, SampleBatch, SampleFiles, read_parts
from loki_py.wire.remote_write import compressed, decompressed, encode_samples

REFRESH_NS = 10 * NS_PER_S
"""How often a receiver's settings and credential files are read again."""

SHUTDOWN_SEND_S = 2.0
"""How long sending may continue at shutdown; the next process sends the rest."""

SPLITS_MAX, SPLITS_MIN = 16, 4
"""Maximum total splits of a rejected request and of its halves. SPLITS_MIN applies if
the receiver accepted nothing of the previous request; otherwise SPLITS_MAX."""

_HEADERS = {
    "Content-Type": "application/x-protobuf",
    "Content-Encoding": "snappy",
    "X-Prometheus-Remote-Write-Version": "0.1.0",
}
_log = logger_of("ruler")

type Samples = Sequence[tuple[Labels, float | None]]
"""The labels and value of each series; None marks a series as stale."""

type Receivers = Callable[[str], Mapping[str, RemoteWriteClientConfig]]
"""Returns the receivers of a tenant by name."""


@dataclass(frozen=True, slots=True)
class WriterSettings:
    """Where unsent samples are kept on disk, and for how long.

    Attributes:
        names_tenant: whether requests carry the tenant header.
    """

    folder: Path
    age_ns_max: int
    names_tenant: bool


def remote_write_of(
    config: RulerConfig, limits: Limits
) -> Mapping[str, RemoteWriteClientConfig]:
    """Return the receivers of a tenant by name; the tenant's overrides win."""
    if not config.remote_write.enabled or limits.remote_write_disabled:
        return {}
    clients = dict(config.remote_write.clients)
    for name, own in limits.remote_write_clients.items():
        clients[name] = with_overrides(clients[name], own) if name in clients else own
    return clients


@dataclass(slots=True)
class RemoteWriter:
    """Sends the samples of all tenants."""

    settings: WriterSettings
    receivers_of: Receivers
    clock: Clock
    metrics: WriterMetrics
    _queues: dict[tuple[str, str], _Queue] = field(default_factory=dict)

    async def start(self) -> None:
        """Send the samples that an earlier process left on disk."""
        folder = self.settings.folder
        for path in await asyncio.to_thread(lambda: sorted(folder.glob("*/*"))):
            tenant, name = unquote(path.parent.name), unquote(path.name)
            config = self.receivers_of(tenant).get(name)
            if config is None:
                _log.warning(
                    "no receiver is configured for these samples", folder=str(path)
                )
                continue
            try:
                await self._queue(tenant, name, config)
            except OSError as error:
                _log.error("samples cannot be read", folder=str(path), error=str(error))

    async def stop(self) -> None:
        """Send the waiting samples for up to SHUTDOWN_SEND_S; the rest stay on disk."""
        queues = list(self._queues.values())
        await asyncio.gather(*(queue.stop() for queue in queues))

    async def write(self, tenant: str, samples: Samples, *, at_ns: int) -> None:
        """Return when the samples are on disk; a failure is logged and counted."""
        if not samples:
            return
        for name, config in self.receivers_of(tenant).items():
            try:
                retained = _relabelled(samples, config)
                if not retained:
                    continue
                queue = await self._queue(tenant, name, config)
                at_ms, count_max = at_ns // NS_PER_MS, config.queue_config.samples_max
                for first in range(0, len(retained), count_max):
                    batch = retained[first : first + count_max]
                    request = compressed(encode_samples(batch, at_ms=at_ms))
                    await queue.add(SampleBatch(at_ms, len(batch), request))
            except (OSError, ConfigInvalid) as error:
                self.metrics.ready.labels(tenant).set(0)
                _log.error("samples are lost", tenant=tenant, error=str(error))
                continue
            self.metrics.ready.labels(tenant).set(1)
            self.metrics.appended.labels(tenant).inc(len(retained))
            self.metrics.newest.labels(tenant).set(at_ns / NS_PER_S)

    def release(self, tenant: str) -> None:
        """Free the tenant's queues when they are empty, unless it writes again."""
        for key, queue in list(self._queues.items()):
            if key[0] == tenant:
                queue.end_when_empty(partial(self._remove, key))

    def _remove(self, key: tuple[str, str]) -> None:
        self.metrics.forget(*self._queues.pop(key).label)
        if all(tenant != key[0] for tenant, _ in self._queues):
            self.metrics.tenants.forget(key[0])

    async def _queue(
        self, tenant: str, name: str, config: RemoteWriteClientConfig
    ) -> _Queue:
        queue = self._queues.get((tenant, name))
        if queue is None:
            queue = self._queues[tenant, name] = _Queue(tenant, name, config, self)
        queue.config, queue.on_empty = config, None
        await queue.start()
        return queue


class _Queue:
    """The samples of one tenant for one receiver; disk errors raise OSError."""

    def __init__(
        self,
        tenant: str,
        name: str,
        config: RemoteWriteClientConfig,
        writer: RemoteWriter,
    ) -> None:
        settings, clock, metrics = writer.settings, writer.clock, writer.metrics
        self.config = config
        self.on_empty: Callable[[], None] | None = None
        self._clock = clock
        self._age_ms_max = settings.age_ns_max // NS_PER_MS
        self._files = SampleFiles(
            settings.folder / _folder_name_of(tenant) / _folder_name_of(name),
            samples_max=config.queue_config.samples_max,
        )
        named = tenant if settings.names_tenant else None
        targets = RemoteWriteTargets(clock, tenant=named)
        self._receiver = Receiver(
            lambda: targets.of(self.config), clock, refresh_ns=REFRESH_NS
        )
        self.label = label = tenant, name, config.url.rpartition("@")[2]
        self._sent = metrics.sent.labels(*label)
        self._failed = metrics.failed.labels(*label)
        self._retried = metrics.retried.labels(*label)
        self._dropped = metrics.dropped.labels(*label)
        self._sent_newest = metrics.sent_newest.labels(*label)
        metrics.pending.labels(*label).set_function(lambda: self._files.count)
        self._files_lock = asyncio.Lock()
        self._sending = asyncio.Lock()
        self._splits = SPLITS_MAX
        self._added = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Recover the files left on disk, and start sending."""
        async with self._files_lock:
            if self._task is None:
                await asyncio.to_thread(self._files.start)
                self._task = supervise(self._run, "remote-write", is_essential=False)

    async def stop(self) -> None:
        try:
            async with asyncio.timeout(SHUTDOWN_SEND_S):
                await self._send_all()
        except TimeoutError, OSError:
            _log.info("samples are sent after the next start", count=self._files.count)
        await end_task(self._task)
        self._receiver.close()

    async def add(self, part: SampleBatch) -> None:
        async with self._files_lock:
            self._dropped.inc(await asyncio.to_thread(self._files.add, part))
        self._added.set()

    def end_when_empty(self, on_empty: Callable[[], None]) -> None:
        self.on_empty = on_empty
        self._added.set()
        if self._task is None:  # its folder could not be opened
            on_empty()

    async def _run(self) -> None:
        while True:
            try:
                await self._send_all()
            except OSError as error:
                _log.error("samples cannot be read", error=str(error))
            if self.on_empty is not None and not self._added.is_set():
                self._receiver.close()
                self._files.remove_folder()
                self.on_empty()
                return
            await self._added.wait()
            await asyncio.sleep(self.config.queue_config.wait_ns_max / NS_PER_S)

    async def _send_all(self) -> None:
        async with self._sending:
            self._added.clear()
            async with self._files_lock:
                await asyncio.to_thread(self._files.cut)
            while self._files.closed:
                closed = self._files.closed[0]
                finish = self._files.done
                try:
                    await self._send_file(closed)
                except UnknownVersion as error:
                    _log.error("samples are not sent", error=str(error))
                    finish = self._files.skip
                async with self._files_lock:
                    await asyncio.to_thread(finish, closed)

    async def _send_file(self, closed: Closed) -> None:
        """Send a file, or as much of it as the receiver accepts."""
        try:
            parts = await asyncio.to_thread(read_parts, closed.path)
        except OSError as error:
            _log.error("samples are lost", file=str(closed.path), error=str(error))
            self._dropped.inc(closed.count)
            return
        for request in _requests_of(parts, self.config.queue_config.samples_max):
            if await self._send(request):
                self._sent_newest.set(max(part.at_ms for part in request) / 1000)
                self._splits = SPLITS_MAX
            else:
                # After hours of downtime, a receiver may reject all samples as too old.
                # Splitting does not help then, so split the next request less often.
                self._splits = SPLITS_MIN

    async def _send(self, parts: Sequence[SampleBatch]) -> bool:
        """Send with retries; return whether the receiver accepted any samples."""
        count = sum(part.count for part in parts)
        request = b"".join(decompressed(part.request) for part in parts)
        body = compressed(request)
        failures = 0
        while parts and not self._is_too_old(parts):
            try:
                await self._receiver.post(body, _HEADERS)
            except RequestFailed as error:
                failures += 1
                if not self._is_retryable(error):
                    return await self._send_halves(parts, error)
                if failures == 1:
                    _log.warning("samples are sent again", error=str(error))
                self._retried.inc(count)
                retry_after_s = error.retry_after_s or 0.0
                await asyncio.sleep(max(self._pause_s(failures), retry_after_s))
            else:
                self._sent.inc(count)
                return True
        self._dropped.inc(count)
        return False

    async def _send_halves(
        self, parts: Sequence[SampleBatch], error: RequestFailed
    ) -> bool:
        """Send the halves of a rejected request; return whether any was accepted."""
        if len(parts) == 1 or not self._splits:
            count = sum(part.count for part in parts)
            self._failed.inc(count)
            _log.warning("samples are refused", count=count, error=str(error))
            return False
        self._splits -= 1
        middle = len(parts) // 2
        first = await self._send(parts[:middle])
        return await self._send(parts[middle:]) or first

    def _is_retryable(self, error: RequestFailed) -> bool:
        """Return whether the receiver may accept the same request later."""
        if error.status == 429:
            return self.config.queue_config.retry_on_http_429
        return not 300 <= error.status < 500

    def _is_too_old(self, parts: Sequence[SampleBatch]) -> bool:
        newest_ms = max(part.at_ms for part in parts)
        return self._clock.now_ns() // NS_PER_MS - newest_ms > self._age_ms_max

    def _pause_s(self, failures: int) -> float:
        queue = self.config.queue_config
        return backoff_s(
            failures,
            min_s=queue.pause_ns_min / NS_PER_S,
            max_s=queue.pause_ns_max / NS_PER_S,
        )


def _requests_of(
    parts: Sequence[SampleBatch], samples_max: int
) -> Iterator[Sequence[SampleBatch]]:
    """Group consecutive batches into requests of at most `samples_max` samples.

    A batch that is larger on its own forms a request by itself.
    """
    first = count = 0
    for at, part in enumerate(parts):
        if count and count + part.count > samples_max:
            yield parts[first:at]
            first, count = at, 0
        count += part.count
    if parts:
        yield parts[first:]


def _relabelled(samples: Samples, config: RemoteWriteClientConfig) -> Samples:
    steps = config.write_relabel_configs
    if not steps:
        return samples
    changed = ((relabelled(labels, steps), value) for labels, value in samples)
    return [(labels, value) for labels, value in changed if labels]


def _folder_name_of(name: str) -> str:
    """Return a name escaped for use as the name of a folder."""
    part = quote(name, safe="")
    return "%2E" + part[1:] if part.startswith(".") else part
