"""The most frequent metadata names get the columns of a pack."""

from fakes.entry_batches import batch_of

from loki_py.chunks.pack import column_choice
from loki_py.chunks.pack.column_choice import names_by_priority
from loki_py.model.batch import METADATA_COLUMNS_MAX

A = {"app": "a"}


def test_nothing_is_read_if_all_names_fit():
    names = {f"n{n}" for n in range(METADATA_COLUMNS_MAX)}
    batches = iter([batch_of([(A, 0, "")])])

    assert names_by_priority(names, batches, has_rest=False) == sorted(names)
    assert list(batches)


def test_frequent_name_in_the_map_outlasts_more_names_than_are_counted(monkeypatch):
    monkeypatch.setattr(column_choice, "NAMES_COUNTED_MAX", 150)
    rows = [(A, n, "", {}, {f"n{n}": "1", "trace_id": "1"}) for n in range(600)]
    batch = batch_of([(A, 0, "", {}, {"outside": "1"}), *rows])
    batches = [batch.slice(start, start + 200) for start in (1, 201, 401)]

    names = names_by_priority((), batches, has_rest=True)

    assert {"trace_id", "level", "detected_level"} < {*names[:METADATA_COLUMNS_MAX]}
    assert "outside" not in names
    assert len(names) == 152
