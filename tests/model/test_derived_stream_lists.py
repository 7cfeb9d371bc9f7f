"""The columns of a stream list agree with its label sets, however it is derived."""

import numpy as np
from fakes.entry_batches import label_sets
from hypothesis import given, settings
from hypothesis import strategies as st

from loki_py.logql.exec.stream_table import StreamTable
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType, selects
from loki_py.model.stream_list import StreamList

lists = st.lists(st.lists(label_sets.map(LabelSet.of), max_size=4), max_size=3)
matchers = st.builds(
    Matcher,
    st.sampled_from(["app", "env", "none"]),
    st.sampled_from(MatchType),
    st.sampled_from(["", "a", "a|b", ".*", ".+", "ü"]),
)


@settings(max_examples=60)
@given(lists, st.lists(matchers, max_size=2), st.randoms())
def test_joined_and_taken_lists_equal_plain_lists(parts, wanted, rng):
    every = [labels for part in parts for labels in part]
    positions = [rng.randrange(len(every)) for _ in every]
    plain = [every[at] for at in positions]

    found = StreamList.joined([*map(StreamList.of, parts)]).take(
        np.array(positions, int)
    )

    assert [*found] == plain
    assert found.fingerprints.tolist() == [each.fingerprint for each in plain]
    assert found.matched(wanted).tolist() == [selects(wanted, each) for each in plain]
    assert found.listed(None) == sorted({n for each in plain for n in each.as_dict})
    assert found.listed("app") == sorted({each.get("app") for each in plain} - {""})


def test_label_that_only_other_streams_of_the_source_have_is_absent():
    streams = [LabelSet.of({"app": "a"}), LabelSet.of({"app": "b", "level": "info"})]

    table = StreamTable(StreamList.of(streams).take(np.array([0])))

    assert (table.column("level"), table.has("level")) == (None, None)
    assert [*table.names()] == ["app"]
