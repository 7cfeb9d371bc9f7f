"""Restrictions select the same streams in every index, also after they are joined."""

import random

from loki_py.index.postings import LabelIndex
from loki_py.model.label_policy import restriction_of
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import AnyOf, Matcher, MatchType, selects

VALUES = ("", "a", "b", "a|b", "a.b", "axb", "\\", "é")


def test_joined_selectors_match_what_one_of_them_matches():
    rng = random.Random(1)
    streams = [LabelSet.of({"x": x, "y": y, "z": "1"}) for x in VALUES for y in VALUES]
    index = LabelIndex()
    for ref, labels in enumerate(streams):
        index.add(ref, labels)
    kinds = (MatchType.EQUAL, MatchType.EQUAL, MatchType.EQUAL, MatchType.NOT_EQUAL)
    for _ in range(300):
        selectors = [
            tuple(
                Matcher(rng.choice("xyw"), rng.choice(kinds), rng.choice(VALUES))
                for _ in range(rng.randint(1, 2))
            )
            for _ in range(rng.randint(1, 6))
        ]
        expected = [
            ref
            for ref, labels in enumerate(streams)
            if any(selects(each, labels) for each in selectors)
        ]

        joined = restriction_of(selectors)

        assert [n for n, s in enumerate(streams) if selects([joined], s)] == expected
        assert index.select([joined]).tolist() == expected


def test_selectors_of_many_teams_become_one():
    env = Matcher("env", MatchType.EQUAL, "prod")
    teams = [(env, Matcher("team", MatchType.EQUAL, team)) for team in "abc"]

    assert str(restriction_of(teams)) == '{env="prod", team=~"a|b|c"}'


def test_different_restrictions_have_different_cache_keys():
    a, b = (Matcher(name, MatchType.EQUAL, "1") for name in "ab")

    assert AnyOf(((a, b),)).key != AnyOf(((a,), (b,))).key
