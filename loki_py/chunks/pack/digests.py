"""Range digests in the footer of a flushed pack: a hash per stream and time slice.

The hash is the wrapping sum of the entries' hashes, so the digests of several packs add
up. Replicas that flushed at different times can then be compared without reading a row.

    footer value := kind ":" records:decimal ":" base64(zstd(fingerprints slices sums))

The three columns are little-endian u64, i64 and u64. `kind` is `digests.KIND`; digests
of another kind are ignored. Pure.
"""

import base64
from collections.abc import Sequence

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.model.batch import EntryBatch
from loki_py.model.runs import run_starts
from loki_py.scan.digests import KIND, keys_in_stream

SLICE_SHIFT = 40
"""A time slice is 2^40 ns, about 18 minutes, and starts at a multiple of that."""

PackDigests = npt.NDArray[np.uint64]
"""u64[3, n]: the stream fingerprint, time slice (signed) and hash sum of n digests."""


def pack_digests_of(batch: EntryBatch) -> PackDigests:
    """Return a digest for each run of rows with the same stream and time slice.

    The batch must have its lines and all its metadata.
    """
    stream, slices = batch.stream, batch.timestamp_ns >> SLICE_SHIFT
    starts = run_starts(stream, slices)
    used, at = np.unique(stream[starts], return_inverse=True)
    fingerprints = np.array(
        [batch.streams[n].fingerprint for n in used.tolist()], np.uint64
    )
    sums = np.add.reduceat(keys_in_stream(batch), starts)
    return np.stack((fingerprints[at], slices[starts].view(np.uint64), sums))


def encode_pack_digests(parts: Sequence[PackDigests]) -> str:
    """Return the footer value for the digests of all batches of a pack."""
    columns = np.concatenate([np.zeros((3, 0), np.uint64), *parts], axis=1)
    data = pa.compress(columns.astype("<u8").tobytes(), "zstd", asbytes=True)
    return f"{KIND}:{columns.shape[1]}:{base64.b64encode(data).decode()}"


def decode_pack_digests(value: bytes) -> PackDigests | None:
    """Return the digests in a verified footer value; None unless its kind is KIND."""
    kind, _, rest = value.partition(b":")
    if kind != KIND.encode():
        return None
    count, _, text = rest.partition(b":")
    data = pa.decompress(base64.b64decode(text), 24 * int(count), "zstd")
    return np.frombuffer(data, "<u8").reshape(3, -1)
