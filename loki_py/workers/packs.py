"""Have workers write the packs of a flush; both ends.

A worker writes only a temporary file. The main process uploads it, and writes the index
file and the flush record. So a worker that is killed leaves at most a pack that no
index file lists, as a crash does, and the main process then writes the packs itself.
"""

import asyncio
import itertools
from collections.abc import Mapping
from concurrent.futures import wait
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import cast

from loki_py.base.runtime.lanes import Lanes
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.scheduler import BackgroundJob
from loki_py.base.runtime.tasks import in_own_thread
from loki_py.errors import LokiError
from loki_py.ingester.flush.flusher import Flusher, PackJob, Put, WrittenPacks
from loki_py.workers.link import Link
from loki_py.workers.parcels import Parcel
from loki_py.workers.references import References

PART_BYTES_MIN = 192 << 20
"""A flush is divided into parts of at least this size, so that a backlog gets cores."""

_log = logger_of("workers")


class PackWriters:
    """The end of the main process; `write` is a `flusher.WriteElsewhere`."""

    def __init__(self, links: Mapping[int, Link], references: References) -> None:
        self._links, self._references = links, references
        self._turns = itertools.count()

    def write(self, job: PackJob, path: Path, put: Put) -> WrittenPacks | None:
        if not (links := [*self._links.values()]):
            return None
        count = min(max(job.line_bytes // PART_BYTES_MIN, 1), len(links))
        paths, calls = [path.with_suffix(f".{part}") for part in range(count)], []
        uploads = _Uploads(put)
        try:
            for part, own in enumerate(paths):
                link = links[next(self._turns) % len(links)]
                sent = self._references.pack(replace(job, part=part, parts_count=count))
                calls.append(link.submit(_written(link, sent, own, uploads)))
            written = [each.result() for each in calls]
        except (LokiError, OSError) as error:
            if uploads.has_failed:
                raise
            _log.warning("packs are written without workers", reason=str(error))
            return None
        finally:
            wait(calls)
            for own in paths:
                own.unlink(missing_ok=True)
        if count > 1 and any(each.damage for each in written):
            return None  # the parts may disagree on the slices
        packs = [pack for each in written for pack in each.packs]
        return WrittenPacks(
            packs, sum(e.duplicates for e in written), written[0].damage
        )


@dataclass(slots=True)
class _Uploads:
    put: Put
    has_failed: bool = False

    async def upload(self, key: str, source: bytes | Path) -> None:
        try:
            await in_own_thread(partial(self.put, key, source), name="upload")
        except LokiError, OSError:
            self.has_failed = True
            raise


async def _written(
    link: Link, job: Parcel, path: Path, uploads: _Uploads
) -> WrittenPacks:
    with link.lending(uploads) as handle:
        return await link.proxy(PackCalls).write(job, path, handle)


class PackCalls:
    """The worker's end."""

    def __init__(self, link: Link, references: References, flusher: Flusher) -> None:
        self._link, self._references, self._flusher = link, references, flusher
        self._lanes = Lanes("flush")
        self._writing: set[asyncio.Task[object]] = set()

    async def write(self, job: Parcel, path: Path, uploads: int) -> WrittenPacks:
        self._writing.add(task := cast("asyncio.Task[object]", asyncio.current_task()))
        task.add_done_callback(self._writing.discard)
        return await self._lanes.call(self._write, job, path, uploads)

    async def finish(self) -> None:
        """Wait until the running calls have sent their responses."""
        if self._writing:
            await asyncio.wait(self._writing)

    def _write(self, sent: Parcel, path: Path, uploads: int) -> WrittenPacks:
        def put(key: str, source: bytes | Path) -> None:
            upload = self._link.proxy(_Uploads, uploads).upload(key, source)
            self._link.submit(upload).result()

        job: PackJob = self._references.unpack(sent)
        try:
            background = BackgroundJob(is_urgent=lambda: job.is_urgent)
            return background.run(self._flusher.write_packs, job, path, put)
        finally:
            for local in job.files:
                local.file.forget_streams(job.tenant)
