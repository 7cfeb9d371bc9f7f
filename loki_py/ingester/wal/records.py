"""Encode a group of pushes as a WAL record, and decode it.

The payload is the group's message (`wire.group_messages`), so a replica writes the
bytes that it received. It has its own label sets, and depends on no other record.

Pure: bytes in, bytes out. Framing and checksums are the job of `ingester.wal.segment`.
"""

from collections.abc import Sequence
from enum import IntEnum
from typing import NamedTuple

from loki_py.base.encoding.checksum import Buffer
from loki_py.base.encoding.framing import FRAME_PAYLOAD_BYTES_MAX
from loki_py.errors import BodyTooLarge, CorruptData
from loki_py.model.group_batch import GroupBatch
from loki_py.model.labels import LabelSet
from loki_py.wire.group_messages import decode_group, encode_group
from loki_py.wire.messages import GroupRequest, decode_message

RECORD_BYTES_MAX = FRAME_PAYLOAD_BYTES_MAX
"""A batch whose record would be longer is refused before it is written."""


class RecordKind(IntEnum):
    """The type of a record; the numbers are stored on disk and never reused.

    Only GROUP is written; see `old_records` for the others.
    """

    OLD_SERIES = 1
    ENTRIES = 2
    SERIES = 3
    GROUP = 4


class WalRecord(NamedTuple):
    """A record to be written.

    Attributes:
        kind: what the payload is.
        payload: its bytes, as buffers for `os.writev`; never joined.
    """

    kind: RecordKind
    payload: Sequence[Buffer]


def record_of(group: GroupBatch) -> WalRecord:
    """Return the group's record.

    Raises: BodyTooLarge if it would exceed RECORD_BYTES_MAX.
    """
    payload = encode_group(group)
    if (size_bytes := sum(map(len, payload))) > RECORD_BYTES_MAX:
        raise BodyTooLarge(
            f"push is {size_bytes} bytes in the write-ahead log; "
            f"limit is {RECORD_BYTES_MAX}"
        )
    return WalRecord(RecordKind.GROUP, payload)


def decode_group_record(payload: Buffer) -> GroupBatch:
    """Return the group, whose columns share the payload's memory.

    Raises: CorruptData if the payload is not of the format.
    """
    return decode_group(*decode_message(payload, GroupRequest), _label_sets_of)


def _label_sets_of(data: memoryview) -> list[LabelSet]:
    """Return the label sets unparsed; they were checked before they were logged."""
    try:
        return [*map(LabelSet.of_text, filter(None, str(data, "utf-8").split("\n")))]
    except UnicodeDecodeError as error:
        raise CorruptData("labels of a record are not UTF-8") from error
