"""Query results: the engine's output, before it is encoded or merged.

Log rows and metric points are stored as columns. Label sets are few, so they are plain
tuples. A result's labels may hold empty values: a parser can set a label to "".
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property

import numpy as np
import numpy.typing as npt
import pyarrow as pa

type Labels = tuple[tuple[str, str], ...]
"""(name, value) pairs, sorted by name, names unique."""

type Floats = npt.NDArray[np.float64]
type Mask = npt.NDArray[np.bool_]
type Indices = npt.NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class Categories:
    """The labels of a log result's rows that are not stream labels.

    Attributes:
        structured_metadata: the distinct combinations of structured metadata.
        structured_metadata_index: int64[n], each row's index in `structured_metadata`.
        parsed: the distinct combinations of parsed labels.
        parsed_index: int64[n], each row's index in `parsed`.
    """

    structured_metadata: Sequence[Labels]
    structured_metadata_index: Indices
    parsed: Sequence[Labels]
    parsed_index: Indices


@dataclass(frozen=True, slots=True)
class Streams:
    """The result of a log query: n rows grouped into s streams.

    Attributes:
        labels: s distinct label sets, sorted by their text.
        offsets: int64[s + 1]; rows [offsets[i], offsets[i + 1]) are stream i's,
            in the direction of the query.
        timestamp_ns: int64[n].
        line: large_string[n].
        categories: set if the caller asked for categorised labels; `labels`
            are then stream labels alone.
        ids: the id of each row, if the caller asked for them.
        next_id: if asked for, the id after which the next page begins; "" if the
            result is not full.
    """

    labels: Sequence[Labels]
    offsets: Indices
    timestamp_ns: Indices
    line: pa.LargeStringArray
    categories: Categories | None = None
    ids: Sequence[str] | None = None
    next_id: str | None = None

    def __len__(self) -> int:
        return len(self.timestamp_ns)


@dataclass(frozen=True)
class Matrix:
    """The result of a metric query over a range: n points of s series on p steps.

    Attributes:
        labels: s distinct label sets, in label order.
        timestamp_ns: int64[p], the time of each step.
        offsets: int64[s + 1]; points [offsets[i], offsets[i + 1]) are those of series
            i, at least one, oldest first.
        step: int64[n], each point's index in `timestamp_ns`.
        value: float64[n]; NaN and infinities are valid values, not gaps.
    """

    labels: Sequence[Labels]
    timestamp_ns: Indices
    offsets: Indices
    step: Indices
    value: Floats

    @classmethod
    def of_grid(
        cls,
        labels: Sequence[Labels],
        timestamp_ns: Indices,
        values: Floats,
        present: Mask,
    ) -> Matrix:
        """Return the matrix of float64[s, p] values at the points marked `present`."""
        offsets = np.append(0, present.sum(axis=1).cumsum())
        return cls(labels, timestamp_ns, offsets, present.nonzero()[1], values[present])

    @property
    def points_count(self) -> int:
        return len(self.value)

    @cached_property
    def present(self) -> Mask:
        """bool[s, p], true where there is a point; only for small matrices."""
        present = np.zeros((len(self.labels), len(self.timestamp_ns)), np.bool_)
        present[np.arange(len(present)).repeat(np.diff(self.offsets)), self.step] = True
        return present

    @cached_property
    def values(self) -> Floats:
        """float64[s, p], 0 where there is no point; only for small matrices."""
        values = np.zeros(self.present.shape)
        values[self.present] = self.value
        return values


@dataclass(frozen=True, slots=True)
class Vector:
    """The result of an instant metric query: one value for each of s series.

    Attributes:
        labels: s label sets, distinct unless label_replace made them equal; in
            label order, or in value order if the query sorts.
        timestamp_ns: the evaluation time.
        values: float64[s].
    """

    labels: Sequence[Labels]
    timestamp_ns: int
    values: Floats


@dataclass(frozen=True, slots=True)
class Scalar:
    """The result of an instant query that is a number."""

    timestamp_ns: int
    value: float


type Data = Streams | Matrix | Vector | Scalar


@dataclass(frozen=True, slots=True)
class Result:
    """The final result of a query.

    Attributes:
        data: the entries or samples.
        rows_matched: entries that survived the pipeline (`totalPostFilterLines`).
        warnings: shown beside the result, in order.
    """

    data: Data
    rows_matched: int = 0
    warnings: tuple[str, ...] = ()
