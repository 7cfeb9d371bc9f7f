"""Alphabets: the classes of bytes that the values of a variable have.

An alphabet is three sets of classes, each a 64-bit number: those of any byte, those of
the first byte, and those of the last. The classes are part of the format of packs.
"""

import string
from functools import reduce
from operator import or_

import numpy as np
import numpy.typing as npt

type Alphabets = npt.NDArray[np.uint64]
"""uint64[n, 3]."""

MARK = 0xF4
"""The first byte of a mark. A line that has this byte gets no shape."""

_CLASSES = (
    b"0123456789",
    b"abcdef",
    b"ABCDEF",
    b"GHIJKLMNOPQRSTUVWXYZ",
    *(char.encode() for char in "ghijklmnopqrstuvwxyz" + string.punctuation + " "),
    bytes([*range(0x20), 0x7F]),
    b"\xef",  # begins U+FFFD, which parsers replace
    bytes(range(0x80, 0x100)),
)

CLASS_OF = np.array(
    [next(1 << n for n, own in enumerate(_CLASSES) if b in own) for b in range(256)],
    np.uint64,
)
"""For each byte, the set that has only its class."""


def classes_of(text: str) -> int:
    return reduce(or_, CLASS_OF[[*text.encode()]].tolist(), 0)


WORD_CLASSES = classes_of(string.ascii_letters + "0_")
NOT_ASCII = classes_of("\ufffd")
