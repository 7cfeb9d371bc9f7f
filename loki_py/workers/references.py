"""Pass fragments to another process of this store, without copying what they refer to.

A block file is passed as its path, and the receiver maps it. The rows of heads
and long lists of streams are put into shared memory once, and passed as their address.
The sender must keep such an object until the receiver has unpacked it. The receiver
caches it until the sender has dropped it.
"""

import asyncio
import io
import os
import pickle
import resource
import threading
import weakref
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from loki_py.base.system.mapped_file import MappedFile
from loki_py.base.system.shared_memory import Address, SharedMemory
from loki_py.chunks.block.parts import Runs
from loki_py.chunks.pack.selection import PackSelection
from loki_py.cluster.replicas.remote_fragments import (
    Peer,
    RemoteFragment,
    RemoteSelection,
)
from loki_py.errors import CopyDamaged, CorruptData
from loki_py.index.series import SeriesSubset, SeriesTable
from loki_py.ingester.blocks.fragments import BlockFragment, FileScan
from loki_py.ingester.blocks.store import BlockStore, LocalFile, open_file
from loki_py.ingester.head import head
from loki_py.ingester.head.fragments import HeadFragment, SelectedStreams
from loki_py.ingester.head.rows import HeadSection
from loki_py.model.batch import EntryBatch, Rows
from loki_py.model.labels import LabelSet
from loki_py.model.stream_list import StreamList
from loki_py.wire.label_cache import LabelCache
from loki_py.wire.messages import SelectResponse
from loki_py.wire.payloads import decode_labels, encode_labels
from loki_py.workers.parcels import (
    Packer,
    Parcel,
    Reduced,
    decode_parcel,
    encode_parcel,
)

SHARED_BYTES_MIN = 128 << 10
"""A smaller open section is copied, so that small tenants need no descriptors."""

FILES_SHARE_MAX = 1 / 4
"""With this share of the limit on open files in use for it, no more rows are shared."""


class FileUnreadable(CopyDamaged):
    """A block file cannot be opened: it is damaged, or was deleted meanwhile."""

    def __init__(self, path: Path, generation: int, reason: object) -> None:
        super().__init__(f"{path.name} is damaged: {reason}")
        self.generation = generation


class Built:
    """Is unpacked as the result of a function."""

    def __init__(self, function: Callable[..., object], *args: object) -> None:
        self._reduced = function, args

    def __reduce__(self) -> Reduced:
        return self._reduced


class BuiltOnce(Built):
    """Like `Built`, but each process gets the same result from all parcels."""


class _Here:
    """Is unpacked as the `References` of the receiver."""


class References:
    """What one process has shared and received. Thread-safe; methods block.

    Args:
        peer_of: returns the client for a member of the cluster, by its instance id.
    """

    def __init__(self, peer_of: Callable[[str], Peer] | None = None) -> None:
        self._peer_of = peer_of
        self._loop = asyncio.get_running_loop() if peer_of else None
        self._sharing, self._receiving = threading.RLock(), threading.RLock()
        self._shared = dict[int, SharedMemory]()  # by the id of our object
        files_max, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        self._shared_max = files_max * FILES_SHARE_MAX
        self._received: dict[Address, object] = {}
        self._addresses: dict[int, Address] = {}  # by the id of a received object
        self._blocks = BlockStore(Path())  # only holds the mapped files
        self._labels, self._decoding = LabelCache(), threading.Lock()

    def pack(self, value: object, lists: SentLists | None = None) -> Parcel:
        """Raises: OSError if there is no shared memory."""
        return _ReferencePacker(self, lists or SentLists(Built)).pack(value)

    def unpack(self, parcel: Parcel) -> Any:
        """Raises: FileUnreadable; OSError if the sender has dropped an object."""
        unpacker = _ReferenceUnpacker(io.BytesIO(parcel[0]), buffers=parcel[1:])
        unpacker.references = self
        return unpacker.load()

    def sweep(self) -> list[int]:
        """Free what its owner has dropped; return the generations of damaged files."""
        for address in [*self._received]:
            if not address.exists():
                self._addresses.pop(id(self._received[address]), None)
                del self._received[address]
        files = [*self._blocks.files.values()]
        for local in files:
            if local.is_damaged or not os.access(local.path, os.F_OK):
                del self._blocks.files[local.generation]
        return [local.generation for local in files if local.is_damaged]

    def damaged(self) -> list[int]:
        """Return the generations of the files that were found damaged since a sweep."""
        files = [*self._blocks.files.values()]
        return [local.generation for local in files if local.is_damaged]

    def address_of(self, value: object, lists: SentLists) -> Address | None:
        """Share an object; return None if it must be copied."""
        if address := self._addresses.get(id(value)):
            return address
        with self._sharing:
            if id(value) not in self._shared:
                is_rows = type(value) in {EntryBatch, HeadSection}
                if is_rows and len(self._shared) >= self._shared_max:
                    return None
                parcel = _ReferencePacker(self, lists, inline=value).pack(value)
                self._shared[id(value)] = SharedMemory(encode_parcel(parcel))
                weakref.finalize(value, self._shared.pop, id(value)).atexit = False
            return self._shared[id(value)].address

    # Parcels call the following methods.

    def object_at(self, address: Address) -> object:
        with self._receiving:
            if (value := self._received.get(address)) is None:
                with address.opened() as path:
                    data = memoryview(MappedFile(path).buffer()).toreadonly()
                value = self.unpack(decode_parcel(data))
                self._addresses.setdefault(id(value), address)
                self._received[address] = value
            return value

    def block_store(self) -> BlockStore:
        return self._blocks

    def file_at(self, name: str, generation: int, file_id: str) -> LocalFile:
        if local := self._blocks.files.get(generation):
            return local
        try:
            local = open_file(Path(name))
        except (FileNotFoundError, CorruptData) as error:
            raise FileUnreadable(Path(name), generation, error) from error
        if local.file.id != file_id:
            raise FileUnreadable(local.path, generation, "it was replaced")
        local.generation = generation
        return self._blocks.files.setdefault(generation, local)

    def label_sets_of(self, texts: bytes) -> Sequence[LabelSet]:
        with self._decoding:
            return tuple(decode_labels(memoryview(texts), self._labels))

    def session_of(
        self, instance_id: str, tenant: str, header: SelectResponse, wait_s_max: float
    ) -> RemoteSelection:
        assert self._peer_of is not None
        assert self._loop is not None
        peer = self._peer_of(instance_id)
        return RemoteSelection(peer, tenant, header, wait_s_max, self._loop)


class SentLists:
    """Encodes each list of streams once, because evaluators know lists by identity.

    Args:
        kind: `Built` for the lists of one parcel, `BuiltOnce` for those of many.
    """

    def __init__(self, kind: type[Built]) -> None:
        self._kind = kind
        self._sent: dict[int, tuple[object, Built]] = {}

    def of(self, streams: Sequence[LabelSet]) -> object:
        if isinstance(streams, StreamList):
            return streams
        if id(streams) not in self._sent:
            sent = self._kind(References.label_sets_of, _Here, encode_labels(streams))
            self._sent[id(streams)] = streams, sent
        return self._sent[id(streams)][1]


class _ReferenceUnpacker(pickle.Unpickler):
    references: References

    def find_class(self, module: str, name: str) -> Any:
        found = super().find_class(module, name)
        return self.references if found is _Here else found


class _ReferencePacker(Packer):
    """Pickles one value; `inline` is the object that is being shared."""

    def __init__(
        self, references: References, lists: SentLists, inline: object = None
    ) -> None:
        super().__init__()
        self._references, self._lists, self._inline = references, lists, inline

    def reducer_override(self, value: Any) -> Any:
        if reduce := _REDUCERS.get(kind := type(value)):
            return reduce(value)
        if kind is PackSelection:  # the receiver reads the footer itself
            return _by_fields(value, streams=self._lists.of(value.streams), footer=None)
        if kind in {FileScan, RemoteFragment, SelectedStreams}:
            return _by_fields(value, streams=self._lists.of(value.streams))
        is_shared = value is not self._inline and _is_shared(value)
        if is_shared and (address := self._references.address_of(value, self._lists)):
            return References.object_at, (_Here, address)
        if kind is SeriesSubset:  # it refers to its shared table, and needs no texts
            return NotImplemented
        return super().reducer_override(value)


def _by_fields(value: Any, **changes: object) -> Reduced:
    """Reduce a dataclass to its constructor, which leaves out cached properties."""
    given = (changes.get(name, getattr(value, name)) for name in value.__match_args__)
    return type(value), tuple(given)


def _is_shared(value: object) -> bool:
    """Return whether an object is large, and likely to be sent again."""
    if type(value) is EntryBatch:  # a head merges only shorter ones
        return head.size_of(value) >= head.LONG_BYTES
    if type(value) is HeadSection:
        return (
            value.is_closed or sum(map(head.size_of, value.batches)) >= SHARED_BYTES_MIN
        )
    return isinstance(value, (BuiltOnce, SeriesTable, StreamList))


def _reduce_block_fragment(fragment: BlockFragment) -> Reduced:
    """Send only the numbers of the runs; the file's footer has their columns."""
    numbers = fragment.part.runs["run"]
    adjacent = range(numbers[0], numbers[-1] + 1)
    runs = Built(
        _runs_of,
        fragment.scan.local,
        adjacent if len(adjacent) == len(numbers) else numbers,
    )
    kind, args = _by_fields(fragment.part, runs=runs)
    return _by_fields(fragment, part=Built(kind, *args))


def _runs_of(local: LocalFile, numbers: Rows | range) -> Runs:
    try:
        return local.file.runs_at(numbers)
    except CorruptData as error:
        raise FileUnreadable(local.path, local.generation, error) from error


_REDUCERS: Mapping[type, Callable[[Any], Reduced]] = {
    HeadFragment: _by_fields,
    BlockFragment: _reduce_block_fragment,
    BlockStore: lambda _: (References.block_store, (_Here,)),
    LocalFile: lambda local: (
        References.file_at,
        (_Here, str(local.path), local.generation, local.file.id),
    ),
    RemoteSelection: lambda each: (
        References.session_of,
        (_Here, each.peer.instance_id, each.tenant, each.header, each.wait_s_max),
    ),
}
