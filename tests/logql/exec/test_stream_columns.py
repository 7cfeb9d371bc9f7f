"""Label columns parsed in bulk from label strings equal the label dict values."""

import numpy as np
import pytest

from loki_py.logql.exec.stream_table import StreamTable
from loki_py.model import stream_list
from loki_py.model.labels import LabelSet

STREAMS = [
    LabelSet.of(labels)
    for labels in (
        {"app": "api", "zone": "eu"},
        {"myapp": "x", "app2": "y"},
        {"a": "app=", "b": "x"},
        {"a": '", app="no', "app": 'say "hi"'},
        {"a": "{app=", "app": "C:\\\\temp\\n"},
        {"app": "übung €", "a": "\u200b"},
        {},
    )
]


@pytest.mark.parametrize("name", ["app", "a", "b", "zone", "none", "a.b("])
@pytest.mark.parametrize("searched_min", [1, 100])
def test_label_column_from_label_strings_equals_the_dict_values(
    name, searched_min, monkeypatch
):
    expected = [labels.as_dict.get(name) for labels in STREAMS]
    monkeypatch.setattr(stream_list, "LISTED_MIN", searched_min)

    column = StreamTable([LabelSet.of_text(each.text) for each in STREAMS]).column(name)

    found = [None] * len(STREAMS) if column is None else column.to_list()
    assert found == expected


def test_grouping_by_columns_equals_grouping_by_dicts(monkeypatch):
    every = np.arange(len(STREAMS), dtype=np.uint32)
    for names in [("app",), ("a", "app"), ("none",), ("a", "app", "b", "zone"), ()]:
        by_dicts, codes = StreamTable(STREAMS).groups(names, every)
        with monkeypatch.context() as patched:
            patched.setattr(stream_list, "LISTED_MIN", 1)
            by_columns, others = StreamTable(STREAMS).groups(names, every)

        assert [by_columns[code] for code in others] == [by_dicts[c] for c in codes]
        assert len(by_columns) == len(by_dicts)
