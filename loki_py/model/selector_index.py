"""Find which of many selectors match a stream, for selectors that come and go. Pure."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, count
from operator import attrgetter

import numpy as np

from loki_py.model.label_policy import matchers_in
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Condition, MatchType, selects
from loki_py.model.results import Mask
from loki_py.model.value_matching import literals_of

STREAMS_MAX = 200_000
"""The matches of this many streams are cached; then all are forgotten."""

type Followed = tuple[Condition, ...]
"""A selector with its reader's restrictions."""

type Matches = tuple[int, ...]
type _Pair = tuple[str, str] | None

_TEXT = attrgetter("text")


class SelectorIndex:
    """Tests each stream once against each selector that may match it.

    Attributes:
        numbers: the number of each selector; none is used again.
    """

    def __init__(self) -> None:
        self.numbers: dict[Followed, int] = {}
        self._next_numbers = count(1)
        self._live: set[int] = set()
        self._by_pair: dict[_Pair, list[tuple[int, Followed]]] = {}
        self._current: dict[str, Matches] = {}
        # With the highest number that the stream was tested against.
        self._earlier: dict[str, tuple[int, Matches]] = {}

    def replace(self, selectors: Iterable[Followed]) -> None:
        self.numbers = {
            each: self.numbers.get(each) or next(self._next_numbers)
            for each in dict.fromkeys(selectors)
        }
        self._live, self._current, self._by_pair = {*self.numbers.values()}, {}, {}
        for selector, number in self.numbers.items():
            for pair in _pairs_of(selector):
                self._by_pair.setdefault(pair, []).append((number, selector))

    def matches(self, streams: Sequence[LabelSet]) -> list[Matches]:
        """Return the numbers of the selectors that match each stream."""
        found = [*map(self._current.get, map(_TEXT, streams))]
        if None not in found:
            return found  # type: ignore[return-value]
        if len(self._earlier) > STREAMS_MAX:
            self._current, self._earlier = {}, {}
        highest = max(self._live, default=0)
        return [
            self._tested(labels, highest) if known is None else known
            for labels, known in zip(streams, found, strict=True)
        ]

    def masks(self, streams: Sequence[LabelSet]) -> Iterator[tuple[int, Mask]]:
        """Yield the number of each selector that matches some streams, with these."""
        matches = self.matches(streams)
        numbers = np.fromiter(chain.from_iterable(matches), np.int64)
        positions = np.arange(len(matches)).repeat([*map(len, matches)])
        for number in sorted({*chain.from_iterable(matches)}):
            mask = np.zeros(len(matches), np.bool_)
            mask[positions[numbers == number]] = True
            yield number, mask

    def _tested(self, labels: LabelSet, highest: int) -> Matches:
        tested, earlier = self._earlier.get(labels.text, (0, ()))
        new = (
            number
            for pair in (None, *labels.pairs)
            for number, selector in self._by_pair.get(pair, ())
            if number > tested and selects(selector, labels)
        )
        found = (*filter(self._live.__contains__, earlier), *new)
        self._current[labels.text] = found
        self._earlier[labels.text] = max(highest, tested), found
        return found


def _pairs_of(selector: Followed) -> set[_Pair]:
    """Return labels of which every matching stream has one; None stands for any."""
    for matcher in matchers_in(selector):
        is_positive = matcher.type in {MatchType.EQUAL, MatchType.REGEXP}
        if is_positive and (values := literals_of(matcher)) and all(values):
            return {(matcher.name, value) for value in values}
    return {None}
