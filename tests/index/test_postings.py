"""The label index selects the same streams as a linear scan."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from loki_py.index.postings import LabelIndex
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType, selects

label_sets = st.dictionaries(
    st.sampled_from(["app", "env", "pod"]), st.sampled_from(["a", "ab", "b\n", "ü"])
).map(LabelSet.of)
matchers = st.builds(
    Matcher,
    st.sampled_from(["app", "env", "none"]),
    st.sampled_from(MatchType),
    st.sampled_from(["", "a", "a|ab", ".*", ".+", "a.?", "(?i)A", "b.", "|a"]),
)


def index_of(*labels):
    index = LabelIndex()
    for ref, pairs in enumerate(labels):
        index.add(ref, LabelSet.of(pairs))
    return index


@given(st.lists(label_sets, max_size=12), st.lists(matchers, max_size=3), st.data())
def test_selection_equals_a_linear_scan_of_the_streams(streams, query_matchers, data):
    """The results are also equal after streams are removed and their refs reused."""
    index, live = LabelIndex(), {}
    for ref, labels in enumerate(streams):
        index.add(ref, labels)
        live[ref] = labels
    index.select(query_matchers)
    for ref in data.draw(st.lists(st.sampled_from(sorted(live)), unique=True))\
            if live else ():  # fmt: skip
        index.remove(ref)
        live[ref] = data.draw(label_sets)
        index.add(ref, live[ref])
    for ref in data.draw(st.lists(st.sampled_from(sorted(live)), unique=True))\
            if live else ():  # fmt: skip
        index.remove(ref)
        del live[ref]

    selected = index.select(query_matchers)

    expected = [ref for ref in sorted(live) if selects(query_matchers, live[ref])]
    assert selected.tolist() == expected
    names = {name for labels in live.values() for name, _ in labels.pairs}
    assert index.names() == sorted(names)
    for name in names:
        values = {labels.get(name) for labels in live.values()} - {""}
        assert index.values(name) == sorted(values)
        chosen = {live[ref].get(name) for ref in expected} - {""}
        assert index.values(name, selected) == sorted(chosen)
    chosen_names = {name for ref in expected for name, _ in live[ref].pairs}
    assert index.names(selected) == sorted(chosen_names)


def test_bulk_add_equals_adding_streams_one_by_one():
    """Covers reused refs and values that need escaping."""
    labels = [
        LabelSet.of({"app": f"a{n % 3}", "pod": f'"{n}"' if n % 7 else f"{n}"})
        for n in range(200)
    ]
    single, together = LabelIndex(), LabelIndex()
    for index in (single, together):
        index.add(5, LabelSet.of({"app": "gone", "old": "yes"}))
        index.remove(5)
    for ref, each in enumerate(labels):
        single.add(ref, each)
    together.add_all(range(200), labels)

    assert len(together) == len(single) == 200
    assert together.names() == single.names() == ["app", "pod"]
    for name in ("app", "pod"):
        assert together.values(name) == single.values(name)
        for value in ("a1", '"8"', "7"):
            query_matchers = [Matcher(name, MatchType.EQUAL, value)]
            assert (
                together.select(query_matchers).tolist()
                == single.select(query_matchers).tolist()
            )
    together.remove(7)
    assert 7 not in together.select([Matcher("pod", MatchType.REGEXP, ".+")])


@pytest.mark.parametrize(
    ("pattern", "count"), [("pod-1.", 10), ("pod-(?:7|8)", 2), ("pod-7|pod-8", 2)]
)
def test_regex_matcher_is_anchored_when_a_label_has_many_values(pattern, count):
    """Matching a column of values works like matching a single value."""
    index = index_of(*({"pod": f"pod-{i}"} for i in range(100)))

    assert len(index.select([Matcher("pod", MatchType.REGEXP, pattern)])) == count
    negated = index.select([Matcher("pod", MatchType.NOT_REGEXP, pattern)])
    assert len(negated) == 100 - count


def test_missing_label_matches_like_an_empty_value():
    index = index_of({"app": "a"}, {"app": "b", "env": "prod"})

    assert index.select([Matcher("env", MatchType.EQUAL, "")]).tolist() == [0]
    assert index.select([Matcher("env", MatchType.NOT_EQUAL, "prod")]).tolist() == [0]
    assert index.select([Matcher("env", MatchType.REGEXP, "prod|")]).tolist() == [0, 1]


def test_removing_a_ref_twice_raises_key_error():
    index = index_of({"app": "a"})
    index.remove(0)

    with pytest.raises(KeyError):
        index.remove(0)
    assert len(index) == 0


def test_removed_label_values_are_freed():
    """A label whose value changes all the time does not grow the index."""
    index = LabelIndex()
    for generation in range(1_000):
        index.add(0, LabelSet.of({"pod": f"pod-{generation}"}))
        if generation % 2:
            index.select([Matcher("pod", MatchType.EQUAL, "x")])
        index.remove(0)
    index.add(0, LabelSet.of({"pod": "kept", "app": "a"}))
    index.add(1, LabelSet.of({"pod": "last", "app": "a"}))
    for generation in range(1_000):
        index.remove(1)
        index.add(1, LabelSet.of({"pod": f"pod-{generation}"}))

    assert len(index._columns["pod"]._values) <= 3
    assert index.values("pod") == ["kept", "pod-999"]
