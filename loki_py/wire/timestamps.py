"""Parse columns of timestamp strings."""

import re
from collections.abc import Sequence
from itertools import starmap

import numpy as np
import pyarrow as pa

from loki_py.model.batch import Timestamps

NOT_A_NUMBER = (
    "Value looks like Number/Boolean/None, but can't find its end: ',' or '}' symbol"
)
OUT_OF_RANGE = "Value is number, but overflowed while parsing"

_NUMBER = re.compile(r"-?[0-9]+")
_INT64_MIN, _INT64_MAX = -(2**63), 2**63 - 1


class NotTimestamp(ValueError):
    """The string in `row` is not a timestamp."""

    def __init__(self, message: str, row: int) -> None:
        super().__init__(message)
        self.row = row


def parse_timestamps(texts: Sequence[str]) -> Timestamps:
    """Parse decimal strings as int64 nanoseconds.

    Raises: NotTimestamp with Loki's message if one is not an int64.
    """
    column = pa.array(texts, pa.string())
    # Rule out letters first: Arrow would also accept hexadecimal numbers.
    data = column.buffers()[2]
    if data and np.frombuffer(data, np.uint8).max() <= ord("9"):
        try:
            times: Timestamps = column.cast(pa.int64()).to_numpy()
        except pa.ArrowInvalid:
            pass  # reported below, with Loki's message
        else:
            return times
    return np.fromiter(starmap(_parse_one, enumerate(texts)), np.int64, len(texts))


def _parse_one(row: int, text: str) -> int:
    if not _NUMBER.fullmatch(text):
        raise NotTimestamp(NOT_A_NUMBER, row)
    if len(text) > 32 or not _INT64_MIN <= (number := int(text)) <= _INT64_MAX:
        raise NotTimestamp(OUT_OF_RANGE, row)
    return number
