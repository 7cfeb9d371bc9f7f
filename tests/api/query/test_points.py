"""Bulk encoding of matrix points gives the same JSON as encoding each point."""

import json

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from loki_py.api.query.encode import encode_result
from loki_py.api.query.numbers import points_of, seconds_of, text_of
from loki_py.model.results import Matrix

S = 1_000_000_000


def matrix_of(values, present, start_ns, step_ns):
    labels = [(("row", str(row)),) for row in range(len(values))]
    times = start_ns + step_ns * np.arange(values.shape[1])
    return Matrix.of_grid(labels, times, values, present)


def reference(matrix):
    """Return the JSON of each series' points, encoding one point at a time."""
    seconds = seconds_of(matrix.timestamp_ns)
    return [
        ",".join(
            f"[{json.dumps(seconds[at])},{json.dumps(text_of(float(row[at])))}]"
            for at in np.flatnonzero(present).tolist()
        )
        for row, present in zip(matrix.values, matrix.present, strict=True)
    ]


NUMBERS = st.one_of(
    st.sampled_from([0.0, -0.0, 1.0, 0.1, 1e21, 1e-9, np.nan, np.inf, -np.inf]),
    st.floats(),
)


@settings(max_examples=100, deadline=None)
@given(data=st.data())
def test_points_match_the_reference_encoding(data):
    """Covers arbitrary numbers, absent points, whole seconds and milliseconds."""
    series, points = data.draw(st.integers(0, 4)), data.draw(st.integers(1, 5))
    cells = st.lists(NUMBERS, min_size=series * points, max_size=series * points)
    present = st.lists(
        st.booleans(), min_size=series * points, max_size=series * points
    )
    step_ns = data.draw(st.sampled_from([S, 60 * S, S // 8, 1_000_000]))
    matrix = matrix_of(
        np.array(data.draw(cells), np.float64).reshape(series, points),
        np.array(data.draw(present), np.bool_).reshape(series, points),
        1_767_225_600 * S,
        step_ns,
    )

    assert [bytes(each).decode() for each in points_of(matrix)] == reference(matrix)


@pytest.mark.parametrize("distinct", [3, 100_000])
@pytest.mark.parametrize("absent", [0, 10])
def test_points_match_the_reference_encoding_when_values_repeat(distinct, absent):
    """A repeated value is formatted once and reused at every position."""
    rng = np.random.default_rng(5)
    values = rng.integers(0, distinct, (3, 300)) / 7
    present = rng.integers(0, 100, values.shape) >= absent
    matrix = matrix_of(values, present, 1_767_225_600 * S, S)

    assert [bytes(each).decode() for each in points_of(matrix)] == reference(matrix)


def test_matrix_labels_are_escaped():
    """`<`, `&` and `>` in labels are escaped, although points skip that step."""
    matrix = Matrix.of_grid(
        [(("a", "<&>"),), ()],
        np.array([S, 2 * S]),
        np.array([[1.5, 2.0], [0.25, 0.0]]),
        np.array([[True, True], [True, False]]),
    )

    body = encode_result(matrix, {"summary": {}}, ["careful"])

    assert body == (
        b'{"status":"success","data":{"resultType":"matrix","result":['
        b'{"metric":{"a":"\\u003c\\u0026\\u003e"},"values":[[1,"1.5"],[2,"2"]]},'
        b'{"metric":{},"values":[[1,"0.25"]]}'
        b'],"stats":{"summary":{}}},"warnings":["careful"]}'
    )


def test_series_stay_in_order_across_several_kernel_calls(monkeypatch):
    monkeypatch.setattr("loki_py.api.query.numbers.POINTS_AT_ONCE", 7)
    values = np.arange(15.0).reshape(5, 3) - 2
    matrix = matrix_of(values, values != 7, 1_767_225_600 * S, S)

    assert [bytes(each).decode() for each in points_of(matrix)] == reference(matrix)
