"""Apply matchers to the distinct values of labels, all at once."""

from collections.abc import Callable, Mapping, Sequence

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.model.matchers import Conditions, Matcher, MatchType

_VECTOR_VALUES_MIN = 64
"""The minimum number of values for a vectorised match; below it, a loop is cheaper."""

_REGEXP_CHARS = frozenset("\\.+*?()[]{}^$")
_NEGATED = frozenset({MatchType.NOT_EQUAL, MatchType.NOT_REGEXP})


def streams_matched(
    conditions: Conditions,
    candidates: npt.NDArray[np.bool_],
    matched: Callable[[Matcher], npt.NDArray[np.bool_]],
) -> npt.NDArray[np.bool_]:
    """Return a mask of the candidates that satisfy every condition.

    Args:
        matched: returns the mask of the streams that one matcher matches.
    """
    found = candidates.copy()
    for each in conditions:
        if isinstance(each, Matcher):
            found &= matched(each)
        else:
            before, found = found, np.zeros_like(found)
            for selector in each.selectors:
                found |= streams_matched(selector, before, matched)
    return found


def values_matched(
    matcher: Matcher, values: Sequence[str], position_of: Mapping[str, int]
) -> npt.NDArray[np.bool_]:
    """Return a mask of the values that the matcher matches.

    Args:
        values: distinct, except for unused slots.
        position_of: the index in `values` of each value in use.
    """
    literals = literals_of(matcher)
    if literals is None:
        return _regexp_matched(matcher, values)
    negated = matcher.type in _NEGATED
    hit = np.full(len(values), negated)
    for literal in literals:
        position = position_of.get(literal)
        # A writer may have added the value meanwhile; our columns do not have it yet.
        if position is not None and position < len(hit):
            hit[position] = not negated
    return hit


def column_matched(matcher: Matcher, values: pa.Array) -> npt.NDArray[np.bool_]:
    """Like `values_matched`, for an Arrow column of distinct values."""
    literals = literals_of(matcher)
    if literals is None:
        return _regexp_matched(matcher, values)
    hit = pc.is_in(values, value_set=pa.array(literals, values.type))
    matched: npt.NDArray[np.bool_] = hit.to_numpy(zero_copy_only=False)
    return ~matched if matcher.type in _NEGATED else matched


def literals_of(matcher: Matcher) -> Sequence[str] | None:
    """Return the literal values that a matcher lists; None if it needs a regexp.

    `a|b|c` as a regular expression is what Grafana sends for a list of values.
    """
    if matcher.type in {MatchType.EQUAL, MatchType.NOT_EQUAL}:
        return [matcher.value]
    if _REGEXP_CHARS.isdisjoint(matcher.value):
        return matcher.value.split("|")
    return None


def _regexp_matched(
    matcher: Matcher, values: Sequence[str] | pa.Array
) -> npt.NDArray[np.bool_]:
    if len(values) < _VECTOR_VALUES_MIN:
        texts = values.to_pylist() if isinstance(values, pa.Array) else values
        return np.fromiter(map(matcher.matches, texts), np.bool_, len(values))
    # The same engine as Matcher.matches, RE2, on a whole column.
    pattern = f"(?s)^(?:{matcher.value})$"
    column = values
    if not isinstance(values, pa.Array):
        column = pa.array(values, pa.large_string())
    hit = pc.match_substring_regex(column, pattern)
    matched: npt.NDArray[np.bool_] = hit.to_numpy(zero_copy_only=False)
    return ~matched if matcher.type is MatchType.NOT_REGEXP else matched
