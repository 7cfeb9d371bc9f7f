"""Pass a worker's prepared groups to the main process, which stores them; both ends.

A group travels as the message of a cluster's `PushGroup`, which is also its WAL record.
"""

import asyncio
from collections.abc import Collection
from dataclasses import dataclass
from functools import partial

import pyarrow as pa

from loki_py.cluster.protocols import EntrySink, OnDecided, PushResult
from loki_py.model.group_batch import GroupBatch
from loki_py.wire.group_messages import decode_group, encode_group
from loki_py.wire.label_cache import LabelCache
from loki_py.wire.messages import GroupRequest, decode_message
from loki_py.wire.payloads import decode_labels
from loki_py.workers.link import Link


@dataclass(frozen=True, slots=True)
class MainSink:
    """The worker's end; an `EntrySink`."""

    link: Link

    async def push(
        self, group: GroupBatch, on_decided: OnDecided | None = None
    ) -> PushResult:
        message = pa.py_buffer(b"".join(encode_group(group)))
        with self.link.lending(_Decisions(on_decided)) as decisions:
            return await self.link.proxy(PushCalls).push(message, decisions)


@dataclass(frozen=True, slots=True)
class _Decisions:
    on_decided: OnDecided | None

    def note(self, tenants: Collection[str], result: PushResult) -> None:
        if self.on_decided is not None:
            self.on_decided(tenants, result)


@dataclass(frozen=True, slots=True)
class PushCalls:
    """The end of the main process."""

    link: Link
    ingesters: EntrySink
    labels: LabelCache

    async def push(self, message: pa.Buffer, decisions: int) -> PushResult:
        def on_decided(tenants: Collection[str], result: PushResult) -> None:
            self.link.proxy(_Decisions, decisions).note([*tenants], result)

        header, payload = decode_message(message, GroupRequest)
        group = decode_group(header, payload, partial(decode_labels, cache=self.labels))
        # As in one process, a write that has begun is completed without its client.
        return await asyncio.shield(self.ingesters.push(group, on_decided))
