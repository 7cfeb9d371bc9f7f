"""The inverted label index: which streams have a label that matches.

Each label name has two columns, ref and value, that grow as streams are added. A
matcher is evaluated once per distinct value, and the result is looked up for all rows.
Memory is proportional to the label pairs of the indexed streams.
"""

from array import array
from collections import defaultdict
from collections.abc import Sequence

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.index.label_texts import pairs_by_name
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Condition, Conditions, Matcher
from loki_py.model.value_matching import streams_matched, values_matched

SELECTIONS_MAX = 16
"""Maximum number of cached `select` results; queries often repeat a selector."""

_VECTOR_STREAMS_MIN = 64
"""The minimum number of streams that are added as columns; below it, a loop over the
label pairs is cheaper."""

type Refs = npt.NDArray[np.uint32]

_Mask = npt.NDArray[np.bool_]


class LabelIndex:
    """Finds streams by their labels; streams are identified by small numbers (refs).

    Refs should be dense: a look-up costs a byte per ref up to the largest. Not
    thread-safe; reads apply pending additions and removals, so readers need the same
    protection as writers.
    """

    def __init__(self) -> None:
        self._labels: dict[int, LabelSet] = {}
        self._columns: defaultdict[str, _PostingsColumn] = defaultdict(_PostingsColumn)
        self._in_use = bytearray()  # indexed by ref; 1 if the ref is in use
        self._selected: dict[tuple[Condition, ...], Refs] = {}

    def __len__(self) -> int:
        return len(self._labels)

    def add(self, ref: int, labels: LabelSet) -> None:
        """Add a stream to the index; `ref` must not be in use."""
        assert ref not in self._labels
        self._selected.clear()
        self._labels[ref] = labels
        if ref >= len(self._in_use):
            self._in_use.extend(bytes(ref + 1 - len(self._in_use)))
        self._in_use[ref] = 1
        columns = self._columns
        for name, value in labels.pairs:
            columns[name].add(ref, value)

    def add_all(self, refs: Sequence[int], labels: Sequence[LabelSet]) -> None:
        """Add several streams; much cheaper than calling `add` for each."""
        if len(refs) < _VECTOR_STREAMS_MIN:
            for ref, each in zip(refs, labels, strict=True):
                self.add(ref, each)
            return
        self._selected.clear()
        self._labels.update(zip(refs, labels, strict=True))
        numbers = np.array(refs, np.uint32)
        highest = int(numbers.max())
        if highest >= len(self._in_use):
            self._in_use.extend(bytes(highest + 1 - len(self._in_use)))
        np.frombuffer(self._in_use, np.uint8)[numbers] = 1
        texts = pa.array([each.text for each in labels], pa.string())
        for name, positions, values in pairs_by_name(texts):
            self._columns[name].add_all(numbers[positions], values)

    def remove(self, ref: int) -> None:
        """Forget the stream; KeyError if `ref` is unknown."""
        for name, value in self._labels.pop(ref).pairs:
            column = self._columns[name]
            column.remove(ref, value)
            if not column.count:
                del self._columns[name]
        self._in_use[ref] = 0
        self._selected.clear()

    def select(self, matchers: Conditions) -> Refs:
        """Return the refs of streams that all matchers match, ascending."""
        found = self._selected.get(key := tuple(matchers))
        if found is None:
            if len(self._selected) >= SELECTIONS_MAX:
                self._selected.clear()
            found = self._selected[key] = self._selection(matchers)
            found.flags.writeable = False
        return found

    def _selection(self, matchers: Conditions) -> Refs:
        in_use = np.array(self._in_use, dtype=np.bool_)
        selected = streams_matched(matchers, in_use, self._matched)
        return np.flatnonzero(selected).astype(np.uint32)

    def _matched(self, matcher: Matcher) -> npt.NDArray[np.bool_]:
        without_label = matcher.matches("")
        found = np.full(len(self._in_use), without_label)
        if (column := self._columns.get(matcher.name)) is not None:
            others = column.refs_of(matcher, matched=not without_label)
            found[others] = not without_label
        return found

    def names(self, refs: Refs | None = None) -> list[str]:
        """Return the sorted label names of the streams in `refs`, or of all streams."""
        if refs is None:
            return sorted(self._columns)
        wanted = self._mask_of(refs)
        return sorted(
            name for name, column in self._columns.items() if column.occurs_on(wanted)
        )

    def values(self, name: str, refs: Refs | None = None) -> list[str]:
        """Return a label's sorted values on the streams in `refs` (default: all)."""
        column = self._columns.get(name)
        if column is None:
            return []
        wanted = None if refs is None else self._mask_of(refs)
        return sorted(column.values_on(wanted))

    def value_counts(self, refs: Refs) -> dict[str, int]:
        """Return how many values each label has on the streams in `refs`."""
        wanted = self._mask_of(refs)
        return {n: len(column.codes_on(wanted)) for n, column in self._columns.items()}

    def _mask_of(self, refs: Refs) -> _Mask:
        mask = np.zeros(len(self._in_use), dtype=np.bool_)
        mask[refs] = True
        return mask


class _PostingsColumn:
    """The postings of one label: its streams' refs and dictionary-encoded values.

    Attributes:
        count: how many refs have the name.
    """

    __slots__ = (
        "_code_of", "_codes", "_counts", "_free", "_gone", "_refs", "_settled",
        "_values", "count",
    )  # fmt: skip

    def __init__(self) -> None:
        self.count = 0
        self._refs = array("I")
        self._codes = array("I")
        self._code_of: dict[str, int] = {}
        self._values: list[str] = []
        self._counts: list[int] = []
        self._free: list[int] = []
        self._gone: set[int] = set()
        self._settled: tuple[Refs, Refs] | None = None

    def add(self, ref: int, value: str) -> None:
        if ref in self._gone:
            self._purge_removed()
        code = self._code_of.get(value)
        if code is None:
            code = self._new_code(value)
        self._refs.append(ref)
        self._codes.append(code)
        self._counts[code] += 1
        self.count += 1
        self._settled = None

    def add_all(self, refs: Refs, values: pa.StringArray) -> None:
        if not self._gone.isdisjoint(refs.tolist()):
            self._purge_removed()
        encoded = pc.dictionary_encode(values)
        positions = encoded.indices.to_numpy()
        found = encoded.dictionary.to_pylist()
        new = [value for value in found if value not in self._code_of]
        reused = min(len(new), len(self._free))
        for value in new[:reused]:
            self._new_code(value)
        first, more = len(self._values), new[reused:]
        self._code_of.update(zip(more, range(first, first + len(more)), strict=True))
        self._values += more
        self._counts += [0] * len(more)
        codes = [self._code_of[value] for value in found]
        for code, count in zip(codes, np.bincount(positions).tolist(), strict=True):
            self._counts[code] += count
        self._refs.frombytes(refs.tobytes())
        self._codes.frombytes(np.array(codes, np.uint32)[positions].tobytes())
        self.count += len(refs)
        self._settled = None

    def remove(self, ref: int, value: str) -> None:
        self._gone.add(ref)
        self._counts[self._code_of[value]] -= 1
        self.count -= 1
        self._settled = None

    def refs_of(self, matcher: Matcher, *, matched: bool) -> Refs:
        """Return the refs for whose value the matcher's result equals `matched`."""
        refs, codes = self._columns()
        hit = values_matched(matcher, self._values, self._code_of)
        chosen: Refs = refs[hit[codes] == matched]
        return chosen

    def occurs_on(self, wanted: _Mask) -> bool:
        refs, _ = self._columns()
        return bool(wanted[refs].any())

    def values_on(self, wanted: _Mask | None) -> list[str]:
        return [self._values[code] for code in self.codes_on(wanted).tolist()]

    def codes_on(self, wanted: _Mask | None) -> npt.NDArray[np.intp]:
        refs, codes = self._columns()
        if wanted is not None:
            codes = codes[wanted[refs]]
        return np.flatnonzero(np.bincount(codes))

    def _new_code(self, value: str) -> int:
        if self._free:
            code = self._free.pop()
            self._values[code] = value
        else:
            code = len(self._values)
            self._values.append(value)
            self._counts.append(0)
        self._code_of[value] = code
        return code

    def _columns(self) -> tuple[Refs, Refs]:
        if self._gone:
            self._purge_removed()
        if self._settled is None:
            # Copy the arrays: an `array` cannot grow while numpy has a view of it.
            self._settled = (
                np.array(self._refs, dtype=np.uint32),
                np.array(self._codes, dtype=np.uint32),
            )
        return self._settled

    def _purge_removed(self) -> None:
        removed = np.fromiter(self._gone, np.uint32, len(self._gone))
        self._gone.clear()
        refs = np.array(self._refs, dtype=np.uint32)
        stay = ~np.isin(refs, removed)
        codes = np.array(self._codes, dtype=np.uint32)
        self._refs = array("I", refs[stay].tobytes())
        self._codes = array("I", codes[stay].tobytes())
        for code in np.unique(codes[~stay]).tolist():
            if not self._counts[code]:
                del self._code_of[self._values[code]]
                self._values[code] = ""
                self._free.append(code)
