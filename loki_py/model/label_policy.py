"""Access by label: which streams of a tenant a caller may read. Pure."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from types import MappingProxyType

from loki_py.model.matchers import (
    AnyOf,
    Conditions,
    Matcher,
    MatchType,
    Selector,
    literal_regex,
)

type Restrictions = tuple[AnyOf, ...]
"""A stream is visible if it satisfies all of them."""

type LabelPolicy = Mapping[str, Restrictions]
"""The restrictions of a request by tenant; tenants without any are left out."""

UNRESTRICTED: LabelPolicy = MappingProxyType({})


def restrictions_in(conditions: Conditions) -> Restrictions:
    return tuple(each for each in conditions if isinstance(each, AnyOf))


def matchers_in(conditions: Conditions) -> Selector:
    return tuple(each for each in conditions if isinstance(each, Matcher))


def restricted(conditions: Conditions, tenant: str, policy: LabelPolicy) -> Conditions:
    """Return the conditions that select only the streams visible under the policy."""
    return (*conditions, *policy.get(tenant, ()))


def restriction_of(selectors: Iterable[Selector]) -> AnyOf:
    """Return the restriction to the streams that match one of the selectors.

    Selectors that differ only in the value of one label are joined, so that a user with
    the roles of 200 teams costs one look-up, as `{team=~"a|b|…"}` does.
    """
    distinct = list(dict.fromkeys(selectors))
    names = {m.name for each in distinct for m in each if m.type is MatchType.EQUAL}
    for name in sorted(names):
        distinct = _joined_on(name, distinct)
    return AnyOf(tuple(distinct))


def _joined_on(name: str, selectors: Sequence[Selector]) -> list[Selector]:
    found: list[Selector] = []
    alike: dict[Selector, list[Matcher]] = defaultdict(list)
    for selector in selectors:
        equal = [m for m in selector if m.name == name and m.type is MatchType.EQUAL]
        if len(equal) == 1:
            alike[tuple(m for m in selector if m is not equal[0])] += equal
        else:
            found.append(selector)
    for others, (first, *more) in alike.items():
        values = "|".join(literal_regex(each.value) for each in (first, *more))
        joined = Matcher(name, MatchType.REGEXP, values) if more else first
        found.append((*others, joined))
    return found
