"""Per-run checksums of a block's lines, to read a few runs without verifying all."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.base.encoding.checksum import Buffer, crc32c, crc32c_of_all
from loki_py.chunks.block import format as blocks
from loki_py.errors import BadChecksum
from loki_py.model.batch import bytes_of, offsets_of, total_bytes_of

CHECK_COST_BYTES = 16 << 10
"""The fixed cost of verifying one checksum, about that of hashing this many bytes."""

_Ints = npt.NDArray[np.int64]
_Crcs = npt.NDArray[np.uint32]


@dataclass(frozen=True, slots=True)
class LineChecks:
    """The checksums that the footer stores for the lines of a block.

    Attributes:
        head_bytes: the bytes of the section's payload before the lines; 0 if
            the runs have no checksums.
        head_crc: the CRC-32C of those `head_bytes` bytes.
        runs: uint32, the CRC-32C of the lines of each run; 0 if there is none.
    """

    head_bytes: int
    head_crc: int
    runs: _Crcs

    @classmethod
    def of(
        cls,
        payload: Sequence[Buffer],
        lines: pa.LargeStringArray,
        row_first: _Ints,
        rows: _Ints,
    ) -> LineChecks:
        """Return the checksums of a section; small runs get none.

        Args:
            payload: the section's payload, as `buffers_of` returns it for `lines`.
            row_first, rows: the first row and the row count of each run in the block.
        """
        if total_bytes_of(lines) < blocks.RUN_CHECKED_BYTES * len(rows):
            return cls(0, 0, np.zeros(len(rows), np.uint32))
        addresses = [pa.py_buffer(part).address for part in payload]
        head = payload[: addresses.index(bytes_of(lines).ctypes.data)]
        crcs = _crcs_of(lines, row_first, rows)
        return cls(sum(map(len, head)), crc32c_of_all(head), crcs)

    def are_cheaper(self, rows: int, line_bytes: int, *, of_bytes: int) -> bool:
        """Return whether verifying some runs is cheaper than verifying the section.

        Args:
            rows: the number of runs.
            line_bytes: the size of their lines.
            of_bytes: the size of all lines of the block.
        """
        cost = self.head_bytes + line_bytes + CHECK_COST_BYTES * rows
        return self.head_bytes > 0 and cost < of_bytes

    def lines_of(
        self, payload: pa.Buffer, row_first: _Ints, rows: _Ints
    ) -> pa.LargeStringArray:
        """Return all lines of a block; only the given runs are verified and safe.

        Raises: BadChecksum.
        """
        found = crc32c(payload.slice(0, self.head_bytes))
        if found != self.head_crc:
            raise BadChecksum(
                f"head of lines has checksum {found:08x}, not {self.head_crc:08x}"
            )
        lines: pa.LargeStringArray = pa.ipc.read_record_batch(
            payload, blocks.LINES_SCHEMA
        ).column(0)
        wrong = np.flatnonzero(_crcs_of(lines, row_first, rows) != self.runs)
        if len(wrong):
            raise BadChecksum(
                f"lines from row {row_first[wrong[0]]} on do not match "
                f"checksum {self.runs[wrong[0]]:08x}"
            )
        return lines


def _crcs_of(lines: pa.LargeStringArray, row_first: _Ints, rows: _Ints) -> _Crcs:
    data = lines.buffers()[2]
    offsets = offsets_of(lines)
    start = offsets[row_first]
    size = offsets[row_first + rows] - start
    return np.array(
        [
            crc32c(data.slice(*span))
            for span in zip(start.tolist(), size.tolist(), strict=True)
        ],
        np.uint32,
    )
