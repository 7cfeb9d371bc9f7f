"""Detect the level of each line of a batch, from its fields or its words.

The kernel `levels.c` does the work and documents the rules.
"""

from collections.abc import Iterable, Mapping, Sequence

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.base.kernels.sandbox import Output, run
from loki_py.distributor.level_words import (
    AFTER_WORD,
    BEFORE_WORD,
    CODE_OF_VALUE,
    CODE_OF_WORD,
)
from loki_py.model.batch import bytes_of, offsets_of

_WORD_BYTES_MAX = 255
"""The maximum length of a level field's name; longer names are ignored."""
_RANK_MAX = 254
_DEPTH_MAX = 2**32 - 1


class LevelDetector:
    """Detects the log level of lines, for one configured list of level field names.

    Args:
        names: the fields that hold a level, the most important first.
        json_depth_max: how many levels of JSON objects are searched; 0 is unlimited.
    """

    def __init__(self, names: Sequence[str], *, json_depth_max: int) -> None:
        folded = dict.fromkeys(name.lower().encode() for name in names)
        ranked = {name: min(rank, _RANK_MAX) for rank, name in enumerate(folded)}
        self._depth_max = json_depth_max or _DEPTH_MAX
        self._lists = [
            _encode_words({name.encode(): 0 for name in names}),
            _encode_words(ranked),
            _VALUES,
            _WORDS,
            _BEFORE,
            _AFTER,
        ]

    def codes_of(self, line: "pa.LargeStringArray") -> npt.NDArray[np.uint8]:
        """Return for each line a position in `level_words.LEVELS`."""
        text, offsets = bytes_of(line), offsets_of(line)
        _, code = run(
            "find_levels",
            *(text, offsets, len(line), self._depth_max, *self._lists),
            *(Output(np.uint8, len(text)), Output(np.uint8, len(line))),
        )
        return code.copy()


def _encode_words(codes: Mapping[bytes, int]) -> bytes:
    """Encode words for the kernel: size, code, text; a size of 0 ends the list."""
    parts = [
        bytes((len(word), code)) + word
        for word, code in codes.items()
        if 0 < len(word) <= _WORD_BYTES_MAX
    ]
    return b"".join(parts) + b"\0"


def _set_of(members: Iterable[int]) -> bytes:
    members = set(members)
    return bytes(byte in members for byte in range(256))


_VALUES = _encode_words(CODE_OF_VALUE)
_WORDS = _encode_words(CODE_OF_WORD)
_BEFORE = _set_of(BEFORE_WORD)
_AFTER = _set_of(AFTER_WORD)
