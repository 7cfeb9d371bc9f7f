"""Messages between components: a version, a header, and then columns.

Format (version 1), integers little-endian:

    message := "LP"  version:u16  header_bytes:u32  header:u8[header_bytes]  payload

`header` is JSON with the fields of one of the structs below, padded with spaces so that
the payload begins at a multiple of 8 bytes. A reader ignores unknown fields and rejects
unknown versions. The payload depends on the header, see `payloads`.

The field `restrictions` must not be ignored, so it is sent only to peers that know it.

Pure: `transport` sends and receives.
"""

import struct
from collections.abc import Mapping, Sequence
from typing import Annotated, Any

import msgspec

from loki_py.base.encoding.checksum import Buffer
from loki_py.base.encoding.typed_json import decoder_of
from loki_py.errors import BadMagic, CorruptData, TruncatedData, UnknownVersion
from loki_py.model.arrow_batch import BatchShape
from loki_py.model.group_batch import PushKind
from loki_py.model.label_policy import Restrictions, matchers_in, restrictions_in
from loki_py.model.matchers import Condition, Conditions, Matcher
from loki_py.model.process_status import ProcessStatus
from loki_py.scan.prefilter import Prefilter
from loki_py.scan.scopes import Spans
from loki_py.scan.spec import Columns, Scan
from loki_py.scan.versions import Changes, Since

MAGIC = b"LP"
VERSION = 1
_HEAD = struct.Struct("<2sHI")
_ENCODER = msgspec.json.Encoder()

PLANS = "3"
"""The version of the query plans and partial results that processes exchange.

It must change whenever the meaning of a plan or of a partial result changes.
Peers with the same version can evaluate queries for each other."""


class GroupRequest(msgspec.Struct):
    """A `GroupBatch`. Payload: the batch, then the label strings of all parts."""

    tenants: Sequence[str]
    row_edges: Sequence[int]
    stream_edges: Sequence[int]
    shard_sizes: Sequence[Annotated[int, msgspec.Meta(ge=0)]]
    kind: PushKind
    batch_bytes: int
    batch: BatchShape


class Rejection(msgspec.Struct):
    """An error: its class in `errors`, its message, its HTTP status."""

    kind: str
    text: str
    status: int = 0
    stream: int = -1


class Discarded(msgspec.Struct):
    """A `Discard`; `stream` is a position among the label strings of the push."""

    reason: str
    entries: int
    bytes: int
    stream: int = -1
    detail: str = ""


class PushResponse(msgspec.Struct):
    """An ingester's result for a push; no payload."""

    rejected: list[Rejection] = []
    discards: list[Discarded] = []


class ColumnsDesc(msgspec.Struct):
    """The columns to read; if `metadata` is null, all metadata names are read."""

    line: bool
    metadata: list[str] | None

    @classmethod
    def of(cls, columns: Columns) -> ColumnsDesc:
        names = columns.metadata
        return cls(columns.line, None if names is None else sorted(names))

    def columns(self) -> Columns:
        names = self.metadata
        return Columns(self.line, None if names is None else frozenset(names))


class LeafDesc(msgspec.Struct):
    """One leaf of a query's plan."""

    text: str
    leaf: int
    start_ns: int
    end_ns: int
    step_ns: int
    limit: int
    forward: bool
    interval_ns: int
    instant: bool
    categorize: bool
    afresh: bool = False


class SelectRequest(msgspec.Struct):
    """Request the fragments that match a scan.

    Attributes:
        cells, arrivals: whether to send range digests, and `Selection.arrivals` too.
    """

    tenant: str
    matchers: tuple[Matcher, ...]
    start_ns: int
    end_ns: int
    columns: ColumnsDesc
    newest_first: bool
    literals: tuple[str, ...] = ()
    cells: bool = False
    restrictions: Restrictions = ()
    since: Since | None = None
    arrivals: bool = False

    @classmethod
    def of(cls, tenant: str, scan: Scan, *, cells: bool) -> SelectRequest:
        rows = matchers_in(scan.matchers), scan.start_ns, scan.end_ns
        how = ColumnsDesc.of(scan.columns), scan.newest_first, scan.prefilter.literals
        restrictions = restrictions_in(scan.matchers)
        return cls(tenant, *rows, *how, cells, restrictions, scan.since, arrivals=cells)

    def scan(self) -> Scan:
        matchers: tuple[Condition, ...] = (*self.matchers, *self.restrictions)
        rows = matchers, self.start_ns, self.end_ns
        prefilter = Prefilter.of_literals(*self.literals)
        return Scan(
            *rows,
            self.columns.columns(),
            self.newest_first,
            prefilter,
            since=self.since,
        )


class FragmentDesc(msgspec.Struct):
    """One fragment of a selection.

    Attributes:
        table: which of the selection's stream tables its rows refer to.
        runs: how many of the runs in the payload belong to it.
    """

    table: int
    min_ns: int
    max_ns: int
    rows_max: int
    origin: str
    runs: int


class SelectResponse(msgspec.Struct):
    """The fragments that match a scan; they can be read while the session lasts.

    Attributes:
        session: the session id for later reads; "" if there is nothing to read.
        digests: how digests are computed, see `digests.KIND`.
        tables: the size in the payload of each stream table, a list of label strings.
        evaluates: which plans the peer can evaluate, see `PLANS`.
        cells: the number of range digests; -1 if none are sent. Their stream numbers
            refer to stream table 0.
        shift: the time slices of the range digests are 2^shift ns long.
        missing: warnings about data that the ingester can no longer read.
        skipped: the counts of skipped chunks, keyed by the field names of `Skipped`.
        changes: the response to `since`; earlier releases send none.
        arrivals: the number of digests of single entries, which follow the others.
    """

    session: str
    chunks_matched: int = 0
    packs_covered: list[str] = []
    tables: list[int] = []
    units: list[FragmentDesc] = []
    digests: str = ""
    evaluates: str = ""
    cells: int = -1
    shift: int = 0
    missing: list[str] = []
    skipped: dict[str, int] = {}
    changes: Changes = Changes()
    arrivals: int = 0


class ScopeDesc(msgspec.Struct):
    """A `Scope`: restricts a request to some streams and time ranges of a session.

    The message's payload is a bitmap of the streams, with one bit for each label set of
    stream table 0. The first label set is the highest bit of the first byte.
    """

    spans: Spans


class ReadRequest(msgspec.Struct):
    """Request the rows of one fragment of a session, limited to `share` if set."""

    tenant: str
    session: str
    unit: int
    columns: ColumnsDesc
    share: ScopeDesc | None = None


class ReadResponse(msgspec.Struct):
    """Rows of a fragment. Payload: a batch. Only the first message has `stats`."""

    batch: BatchShape
    stats: dict[str, int] = {}


class DigestsRequest(msgspec.Struct):
    """Request the digests of a fragment's entries, in the order of its rows."""

    tenant: str
    session: str
    unit: int
    share: ScopeDesc | None = None


class DigestsResponse(msgspec.Struct):
    """The digests of a fragment's entries. Payload: keys u64[rows], times i64[rows]."""

    rows: int


class MapRequest(msgspec.Struct):
    """Evaluate a leaf over some fragments of a session."""

    tenant: str
    session: str
    units: list[int]
    share: ScopeDesc
    question: LeafDesc


class PacksRequest(msgspec.Struct):
    """Evaluate a leaf over some packs; `evaluates` is the sender's `PLANS`."""

    tenant: str
    packs: list[str]
    question: LeafDesc
    restrictions: Restrictions = ()
    evaluates: str = ""


class ColumnDesc(msgspec.Struct):
    """A column of numbers.

    Attributes:
        type: NumPy's name of the type.
        bytes: the size of the column in the payload.
        is_constant: whether a single value is sent for all rows.
    """

    type: str
    bytes: int
    is_constant: bool = False


class RowsHeader(msgspec.Struct, tag="rows"):
    """Entries that passed the pipeline of a log query."""

    batch: BatchShape
    batch_bytes: int
    kept: int


class SamplesHeader(msgspec.Struct, tag="samples"):
    """The samples or intermediate states of a range aggregation.

    Attributes:
        labels: the labels of each series.
        rows: the length of each column.
        columns: the series, the timestamps or buckets, and the values.
        failure: the query's error, if a sample has one.
    """

    labels: list[list[tuple[str, str]]]
    rows: int
    columns: list[ColumnDesc]
    kept: int
    failure: str = ""


class MapResponse(msgspec.Struct):
    """Partial results, in order. Payload: their columns.

    Only the last message of a response has `stats`. One with partial results has the
    sender's `PLANS` in `evaluates`.
    """

    partials: list[RowsHeader | SamplesHeader]
    stats: dict[str, int] = {}
    evaluates: str = ""


class ReleaseRequest(msgspec.Struct, omit_defaults=True):
    """End one or more sessions."""

    session: str
    more: list[str] = []


class SeriesRequest(msgspec.Struct):
    """Request label sets."""

    tenant: str
    matchers: tuple[Matcher, ...]
    start_ns: int
    end_ns: int
    restrictions: Restrictions = ()

    @classmethod
    def of(
        cls, tenant: str, conditions: Conditions, *, start_ns: int, end_ns: int
    ) -> SeriesRequest:
        restrictions = restrictions_in(conditions)
        return cls(tenant, matchers_in(conditions), start_ns, end_ns, restrictions)


class SeriesResponse(msgspec.Struct):
    """The label sets that match a `SeriesRequest`. Payload: label strings.

    Attributes:
        missing: warnings about data that the ingester can no longer read.
    """

    streams: int
    missing: list[str] = []


class LabelsRequest(SeriesRequest):
    """Request the label names of some streams, or the values of the label `name`."""

    name: str | None = None


class LabelsResponse(msgspec.Struct):
    """The names or values; `missing` is as in `SeriesResponse`."""

    labels: list[str]
    missing: list[str] = []


class SelectorDesc(msgspec.Struct):
    """The streams that a tail follows."""

    matchers: tuple[Matcher, ...]
    restrictions: Restrictions = ()

    @classmethod
    def of(cls, conditions: Conditions) -> SelectorDesc:
        return cls(matchers_in(conditions), restrictions_in(conditions))

    def conditions(self) -> tuple[Condition, ...]:
        return (*self.matchers, *self.restrictions)


class FollowRequest(msgspec.Struct):
    """Set the selectors of a subscription: "" opens one, and no selector ends it."""

    tenant: str
    session: str
    selectors: list[SelectorDesc]


class FollowResponse(msgspec.Struct):
    session: str


class PollRequest(msgspec.Struct):
    """Request a `TailUpdate`. Payload: u64 hashes of entries that the caller has.

    Attributes:
        digests: how the hashes were computed, see `digests.KIND`.
    """

    tenant: str
    session: str
    digests: str


class TailUpdate(msgspec.Struct):
    """New entries. Payload: the batch, then its label strings.

    Attributes:
        dropped: how many entries were dropped because the queue was full.
        is_dropped: whether the message reports dropped entries instead of new ones.
        has_more: whether the next message is ready.
    """

    batch_bytes: int
    batch: BatchShape
    dropped: int = 0
    is_dropped: bool = False
    has_more: bool = False


class FlushRequest(msgspec.Struct):
    """Flush all entries to object storage."""


class EvictRequest(msgspec.Struct):
    """The arguments of `LocalCopies.evict`."""

    tenant: str
    start_ns: int
    end_ns: int
    token: str


class DropCopiesRequest(msgspec.Struct):
    """The arguments of `LocalCopies.drop_copies`."""

    tenant: str
    end_ns: int


class DropReplacedRequest(msgspec.Struct):
    """The arguments of `LocalCopies.drop_replaced`."""

    tenant: str
    packs: list[str]


class CopiesResponse(msgspec.Struct):
    """Whether the local copies that a request named have been deleted."""

    are_gone: bool


class LoadReport(msgspec.Struct):
    """The load of one process, by tenant; small loads are left out.

    Attributes:
        demand, accepted: bytes per second, with and without rate-limited pushes.
        streams: the active streams in its ingester.
        call_costs: `board.CALL_BYTES` for each accepted push with several streams, per
            second.
        replica_sets, tokens: as in the last `LoadTotals`, if those came from another
            coordinator.
    """

    process: str
    is_distributor: bool
    demand: dict[str, int] = {}
    accepted: dict[str, int] = {}
    streams: dict[str, int] = {}
    call_costs: dict[str, int] = {}
    replica_sets: dict[str, int] = {}
    tokens: dict[str, int] = {}


class LoadTotals(msgspec.Struct):
    """The response to a `LoadReport`.

    Attributes:
        distributors_count: how many distributors have reported.
        demand: their total, for the tenants in the report's `demand`.
        replica_sets: see `LoadBoard.replica_sets`.
        tokens: see `Balancer.tokens`.
    """

    distributors_count: int
    demand: dict[str, int]
    replica_sets: dict[str, int]
    tokens: dict[str, int] = {}


class Done(msgspec.Struct):
    """A response without content."""


def encode_message(header: msgspec.Struct, payload: Sequence[Any] = ()) -> bytes:
    """Return the bytes of a message; the payload's buffers are copied once."""
    encoded = _ENCODER.encode(header)
    encoded += b" " * (-len(encoded) % 8)
    return b"".join((_HEAD.pack(MAGIC, VERSION, len(encoded)), encoded, *payload))


def decode_message[Header: msgspec.Struct](
    data: Buffer, kind: type[Header]
) -> tuple[Header, memoryview]:
    """Return the header and the payload, which is not copied.

    Raises: UnknownVersion if a newer program sent it; CorruptData.
    """
    if len(data) < _HEAD.size:
        raise TruncatedData(f"message has {len(data)} bytes; its head {_HEAD.size}")
    magic, version, header_bytes = _HEAD.unpack_from(data)
    if magic != MAGIC:
        raise BadMagic(f"message begins with {magic!r}, not {MAGIC!r}")
    if version != VERSION:
        raise UnknownVersion(f"message has version {version}; supported is {VERSION}")
    view = memoryview(data)[_HEAD.size :]
    if len(view) < header_bytes:
        raise TruncatedData(f"message needs {header_bytes} bytes, {len(view)} remain")
    try:
        header: Header = decoder_of(kind).decode(view[:header_bytes])
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise CorruptData(f"message header does not parse: {error}") from error
    return header, view[header_bytes:]


class StatusRequest(msgspec.Struct):
    """Ask for the status, with the refusals of one tenant, of all, or of none."""

    refusals_of: str = ""
    has_all_refusals: bool = False
    has_tenants: bool = False


class RelayedStatus(msgspec.Struct):
    """The status that a process without an ingester has sent `age_ns` ago."""

    age_ns: int
    status: ProcessStatus


class StatusResponse(msgspec.Struct):
    """The status of a process, and of those that relay theirs through it.

    Attributes:
        has_all_relayed: whether it has run long enough to have heard from them all.
        tenants: those with streams in its ingester, if the request `has_tenants`.
    """

    own: ProcessStatus
    relayed: list[RelayedStatus] = []
    has_all_relayed: bool = False
    tenants: list[str] = []


class ReleaseStreamsRequest(msgspec.Struct):
    """Stop counting the tenant's streams that have been idle for this long."""

    tenant: str
    idle_ns: int


class ReleaseStreamsResponse(msgspec.Struct):
    count: int


class Question(msgspec.Struct):
    """What the process with the key `asker` asks; see `cluster.status.surveys`."""

    topic: str
    body: msgspec.Raw
    seconds_max: float
    asker: str


class Answer(msgspec.Struct):
    """The answer of the process with this `ProcessStatus.key`, or its error."""

    key: str
    body: msgspec.Raw = msgspec.Raw(b"null")
    error: str = ""


class Answers(msgspec.Struct):
    answers: list[Answer]


class ListenRequest(msgspec.Struct):
    """Wait for the questions to the process with this key."""

    key: str


class Questions(msgspec.Struct):
    """Questions by the number that the reply to each must have."""

    questions: dict[int, Question]


class Reply(msgspec.Struct):
    number: int
    answer: Answer


REQUESTS: Mapping[str, type[Any]] = {
    "PushGroup": GroupRequest,
    "Loads": LoadReport,
    "Select": SelectRequest,
    "Read": ReadRequest,
    "Digests": DigestsRequest,
    "Map": MapRequest,
    "MapPacks": PacksRequest,
    "Release": ReleaseRequest,
    "Series": SeriesRequest,
    "Labels": LabelsRequest,
    "Follow": FollowRequest,
    "Poll": PollRequest,
    "Flush": FlushRequest,
    "Evict": EvictRequest,
    "DropCopies": DropCopiesRequest,
    "DropReplaced": DropReplacedRequest,
    "Status": StatusRequest,
    "RelayStatus": ProcessStatus,
    "ReleaseStreams": ReleaseStreamsRequest,
    "Survey": Question,
    "Listen": ListenRequest,
    "Reply": Reply,
}
"""The methods that processes call on each other, with the header of each request."""

PUSHES = frozenset({"PushGroup"})
"""The methods that store entries."""

MULTIPLEXED = frozenset(
    {"PushGroup", "Loads", "Select", "Series", "Labels", "Release", "Follow", "Poll"}
)
"""The frequent methods, whose calls may share a stream; see `call_streams`."""

STREAMED = frozenset({"Read", "Map", "MapPacks"})
"""The methods that respond with several messages."""
