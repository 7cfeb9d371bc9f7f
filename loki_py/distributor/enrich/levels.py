"""Detect the level of each line of a batch, from its fields or its words.

The kernel `levels.c` does the work and documents the rules.
"""

from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache

import numpy as np
import pyarrow as pa

from loki_py.base.kernels.sandbox import Output, run
from loki_py.config.limits import Limits
from loki_py.distributor.enrich import level_words as words
from loki_py.model.batch import buffers_of, strings_of

_WORD_BYTES_MAX = 255
"""The maximum length of a level field's name; longer names are ignored."""
_RANK_MAX = 254
_NAME_BYTES_MAX = max(map(len, words.LEVELS))
_NULL = 0
_DETECTORS_MAX = 64
_DEPTH_MAX = 2**32 - 1

# These three are also defined in `levels.c`.
_NUMBERS_COUNT = 64
_LEVEL_KEY = 0x80
_ONLY_SET_OFF = 0x80


class LevelDetector:
    """Detects the log level of lines, for one configured list of level field names.

    Args:
        names: the fields that hold a level, the most important first.
        json_depth_max: how many levels of JSON objects are searched; 0 is unlimited.
        is_extended: also apply the rules that Loki does not have.
    """

    def __init__(
        self, names: Sequence[str], *, json_depth_max: int, is_extended: bool
    ) -> None:
        more = words.EXTENDED_FIELDS if is_extended else ()
        folded = dict.fromkeys(name.lower().encode() for name in (*names, *more))
        ranked = {name: min(rank, _RANK_MAX) for rank, name in enumerate(folded)}
        values = words.EXTENDED_CODE_OF_VALUE if is_extended else words.CODE_OF_VALUE
        tables = [
            _encode_words({name.encode(): _LEVEL_KEY for name in names}),
            _encode_words(_EXTENDED_KEYS if is_extended else {}),
            _encode_words(ranked),
            _encode_words(values),
            *_TABLES,
        ]
        depth_max = json_depth_max or _DEPTH_MAX
        self._arguments = depth_max, int(is_extended), b"".join(tables)

    def levels_of(
        self,
        line: pa.LargeStringArray,
        stated: pa.LargeStringArray | None = None,
        *,
        is_default: bool = False,
    ) -> pa.LargeStringArray:
        """Return the level of each line.

        Args:
            stated: levels that take precedence where they are not null. A known
                spelling becomes one of `level_words.LEVELS`; others stay as they are.
            is_default: `stated` yields to a field or a header in the line.
        """
        count = len(line)
        text, offsets = buffers_of(line)
        given: tuple[object, ...] = _NULL, _NULL, _NULL, 0
        size_bytes = _NAME_BYTES_MAX * count
        if stated is not None:
            values, ends = buffers_of(stated)
            validity = stated.buffers()[0] if stated.null_count else _NULL
            given = values, ends, validity, stated.offset
            size_bytes += len(values)
            text = text if stated.null_count or is_default else text[:0]
        _, names, starts = run(
            "find_levels",
            text,
            offsets,
            *given,
            int(is_default),
            count,
            *self._arguments,
            Output(np.uint8, len(text)),
            Output(np.uint8, size_bytes),
            Output(np.int64, count + 1),
        )
        return strings_of(names, starts)


def detector_of(limits: Limits) -> LevelDetector:
    """Return the detector for a tenant's settings."""
    return _cached_detector(
        limits.log_level_fields,
        json_depth_max=limits.log_level_json_depth_max,
        is_extended=limits.extended_level_detection,
    )


_cached_detector = lru_cache(_DETECTORS_MAX)(LevelDetector)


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


_EXTENDED_KEYS = {name.encode(): _LEVEL_KEY for name in words.EXTENDED_JSON_FIELDS} | {
    name.encode(): 1 << number
    for number, scale in enumerate(words.EXTENDED_SCALES)
    for name in scale.fields
}
_TABLES = (
    _encode_words(words.CODE_OF_VALUE),
    _encode_words(words.CODE_OF_WORD),
    _encode_words(
        {
            word: code | _ONLY_SET_OFF * (word not in words.EXTENDED_WORDS)
            for word, code in words.EXTENDED_CODE_OF_VALUE.items()
        }
    ),
    _encode_words({name.encode(): code for code, name in enumerate(words.LEVELS)}),
    _set_of(words.BEFORE_WORD),
    _set_of(words.AFTER_WORD),
    bytes(
        words.LEVELS.index(scale.levels.get(number, "unknown"))
        for scale in words.EXTENDED_SCALES
        for number in range(_NUMBERS_COUNT)
    ),
)
