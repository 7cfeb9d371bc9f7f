"""Read a byte buffer as 64-bit words, at any byte offset."""

import numpy as np
import numpy.typing as npt

type Bytes = npt.NDArray[np.uint8]
type Words = npt.NDArray[np.uint64]

MASKS: Words = np.array([(1 << 8 * size) - 1 for size in range(9)], np.uint64)
"""`MASKS[n]` selects the lowest n bytes of a word, which come first in memory."""


def words_of(raw: Bytes | bytes) -> Words:
    """Return a view of the word at every byte offset, uint64[len(raw) - 7]."""
    return np.ndarray((len(raw) - 7,), dtype="<u8", buffer=raw, strides=(1,))
