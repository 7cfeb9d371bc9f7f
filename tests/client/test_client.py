"""The client's requests, and how it parses responses."""

import subprocess
import sys
from datetime import UTC, datetime, timedelta

import polars as pl
import pyarrow as pa
import pytest
from client.fake_store import answering, samples_response, streams_response

from loki_py.client import Client, Entry, RequestFailed
from loki_py.client.answers import WrongKind
from loki_py.client.bodies import bodies, items_of
from loki_py.client.connection import BACKOFF_S_MAX, backoff_s

T = 1_767_225_600_000_000_000


@pytest.fixture
def store(monkeypatch):
    monkeypatch.setattr("time.sleep", lambda _: None)
    return answering(monkeypatch)


@pytest.fixture
def client():
    return Client("http://store.invalid:3100", retries_max=2)


def test_importing_the_client_imports_no_dataframe_library():
    """A program that only sends logs should not pay for these slow imports."""
    program = (
        "import sys, loki_py.client;"
        "print(*{'pyarrow', 'polars', 'pandas', 'numpy', 'websockets', 'pydantic'}"
        " & set(sys.modules))"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True)

    assert done.stdout.strip() == b"", done


def test_pushed_entries_are_grouped_by_stream(store, client):
    pushed = client.push(
        [
            Entry({"app": "a", "env": "x"}, "one", T),
            Entry({"app": "b"}, "two", T + 1, {"trace": "t1"}),
            Entry({"env": "x", "app": "a"}, "three", T + 2),
        ]
    )

    assert pushed == 3
    assert store.pushed == [
        {
            "stream": {"app": "a", "env": "x"},
            "values": [[str(T), "one"], [str(T + 2), "three"]],
        },
        {"stream": {"app": "b"}, "values": [[str(T + 1), "two", {"trace": "t1"}]]},
    ]


def test_entries_are_split_into_bodies_of_bounded_size():
    entries = [Entry({"app": "a"}, "x" * 400, T + at) for at in range(10)]

    found = list(bodies(items_of(entries), bytes_max=1000))

    assert [count for _, count in found] == [2] * 5


def test_entry_over_the_size_limit_gets_its_own_body():
    entries = [Entry({"app": "a"}, "x" * size, T) for size in (1, 5000, 1)]

    found = list(bodies(items_of(entries), bytes_max=1000))

    assert [count for _, count in found] == [1, 1, 1]


def test_push_lines_omits_metadata_that_is_none(store, client):
    client.push_lines(
        {"app": "a"},
        ["one", "two"],
        timestamps_ns=[T, T + 1],
        metadata={"trace": ["t1", None]},
    )

    assert store.pushed[0]["values"] == [
        [str(T), "one", {"trace": "t1"}],
        [str(T + 1), "two", {}],
    ]


def test_lines_without_timestamps_are_given_distinct_timestamps(store, client):
    client.push_lines({"app": "a"}, ["same", "same"])

    first, second = (int(ns) for ns, _ in store.pushed[0]["values"])
    assert second == first + 1


def test_columns_of_unequal_lengths_are_refused(client):
    with pytest.raises(ValueError, match="1 timestamps, 2 lines"):
        client.push_lines({"app": "a"}, ["one", "two"], timestamps_ns=[T])


@pytest.mark.parametrize("convert", [pl.DataFrame, pa.table, "pandas"])
def test_polars_arrow_and_pandas_tables_can_be_pushed(store, client, convert):
    if convert == "pandas":
        convert = pytest.importorskip("pandas").DataFrame
    table = convert(
        {
            "timestamp": [datetime(2026, 1, 1, tzinfo=UTC)] * 2,
            "line": ["one", "two"],
            "app": ["a", "b"],
            "trace": ["t1", None],
        }
    )

    client.push_table(table, labels=["app"])

    assert store.pushed == [
        {"stream": {"app": "a"}, "values": [[str(T), "one", {"trace": "t1"}]]},
        {"stream": {"app": "b"}, "values": [[str(T), "two"]]},
    ]


@pytest.mark.parametrize("kind", [pl.Categorical, pl.Enum(["7"]), pl.Int64])
def test_non_string_label_columns_are_pushed_as_strings(store, client, kind):
    frame = pl.DataFrame({"timestamp": [T], "line": ["one"], "app": ["7"]})

    client.push_table(frame.with_columns(pl.col("app").cast(kind)), labels=["app"])

    assert store.pushed[0]["stream"] == {"app": "7"}


def test_table_with_a_null_in_its_line_column_is_refused(client):
    frame = pl.DataFrame({"timestamp": [T, T], "line": ["one", None]})

    with pytest.raises(ValueError, match="1 rows have no line"):
        client.push_table(frame, labels=[])


def test_transient_errors_are_retried(store, client):
    store.responses = [RequestFailed("busy", status=503), RequestFailed("gone"), b""]

    client.push([Entry({"app": "a"}, "one", T)])

    assert len(store.requests) == 3
    assert len({body for *_, body in store.requests}) == 1


def test_permanent_error_is_not_retried(store, client):
    store.responses = [RequestFailed("entry too old", status=400)]

    with pytest.raises(RequestFailed, match="too old"):
        client.push([Entry({"app": "a"}, "one", T)])

    assert len(store.requests) == 1


def test_retries_are_limited(store, client):
    store.responses = [RequestFailed("busy", status=503)] * 9

    with pytest.raises(RequestFailed):
        client.labels()

    assert len(store.requests) == 3


def test_backoff_grows_to_a_limit_and_respects_retry_after():
    assert 0.25 <= backoff_s(1) <= 0.5
    assert BACKOFF_S_MAX / 2 <= backoff_s(50) <= BACKOFF_S_MAX
    assert backoff_s(1, asked_s=7) == 7


def test_entries_come_newest_first_with_their_metadata(store, client):
    store.responses = [
        streams_response(
            ({"app": "a"}, [(T, "one", {}), (T + 2, "three", {})]),
            (
                {"app": "b"},
                [
                    (
                        T + 1,
                        "two",
                        {"structuredMetadata": {"x": "1"}, "parsed": {"y": "2"}},
                    )
                ],
            ),
        )
    ]

    found = client.query('{app=~".+"}', start=T, end=T + 9)

    assert list(found) == [
        Entry({"app": "a"}, "three", T + 2),
        Entry({"app": "b"}, "two", T + 1, {"x": "1", "y": "2"}),
        Entry({"app": "a"}, "one", T),
    ]


def test_paging_within_one_timestamp_neither_repeats_nor_loses_entries(store, client):
    """If a page ends within a timestamp, the next page starts at that timestamp."""
    one = [(T, "a", {}), (T + 1, "b", {}), (T + 1, "c", {})]
    two = [(T + 1, "b", {}), (T + 1, "c", {}), (T + 1, "d", {}), (T + 2, "e", {})]
    store.responses = [
        streams_response(({"app": "a"}, one)),
        streams_response(({"app": "a"}, two[:3])),
        streams_response(({"app": "a"}, two)),
    ]

    found = client.query(
        '{app="a"}', start=T, end=T + 9, direction="forward", page_entries=3
    )

    assert found.lines == ["a", "b", "c", "d", "e"]
    assert store.requests[1][2]["start"] == str(T + 1)
    assert [request[2]["limit"] for request in store.requests] == ["3", "3", "6"]


def test_paging_stops_at_the_limit(store, client):
    store.responses = [
        streams_response(({"app": "a"}, [(T + 5, "e", {}), (T + 4, "d", {})])),
        streams_response(({"app": "a"}, [(T + 4, "d", {}), (T + 3, "c", {})])),
    ]

    found = client.query('{app="a"}', start=T, end=T + 9, limit=2, page_entries=2)

    assert (found.lines, found.is_truncated) == (["e", "d"], True)
    assert [request[2]["limit"] for request in store.requests] == ["2", "2"]


def test_entries_become_a_table_with_a_column_per_label(store, client):
    store.responses = [
        streams_response(
            (
                {"app": "a", "line": "7"},
                [
                    (T, "one", {"structuredMetadata": {"trace": "t1"}}),
                    (T + 1, "two", {}),
                ],
            ),
            ({"app": "b"}, [(T + 2, "three", {})]),
        )
    ]

    found = client.query("{}", start=T, end=T + 9, direction="forward")

    assert found.to_arrow().schema.field("timestamp").type == pa.timestamp("ns", "UTC")
    assert found.to_polars().drop("timestamp").to_dict(as_series=False) == {
        "line": ["one", "two", "three"],
        "app": ["a", "a", "b"],
        "line_label": ["7", "7", None],
        "trace": ["t1", None, None],
    }


def test_label_and_metadata_with_the_same_name_share_one_column(store, client):
    extra = {"structuredMetadata": {"pod": "p"}}
    store.responses = [
        streams_response(
            ({"pod": "label"}, [(T, "one", {})]), ({"app": "b"}, [(T, "two", extra)])
        )
    ]

    frame = client.query("{}", start=T, end=T + 9).to_polars()

    assert frame["pod"].to_list() == ["label", "p"]


def test_empty_result_becomes_an_empty_table(store, client):
    store.responses = [streams_response()]

    table = client.query("{}", start=T, end=T + 9).to_arrow()

    assert table.column_names == ["timestamp", "line"]
    assert table.num_rows == 0


def test_entries_become_a_pandas_frame(store, client):
    pytest.importorskip("pandas")
    store.responses = [streams_response(({"app": "a"}, [(T, "one", {})]))]

    frame = client.query("{}", start=T, end=T + 9).to_pandas()

    assert frame["line"].tolist() == ["one"]
    assert frame["timestamp"][0].value == T


@pytest.mark.parametrize(
    ("kind", "result", "expected"),
    [
        ("vector", [{"metric": {"app": "a"}, "value": [1767225600.001, "2"]}], 2.0),
        ("matrix", [{"metric": {"app": "a"}, "values": [[1767225600.001, "2"]]}], 2.0),
        ("scalar", [1767225600.001, "2"], 2.0),
        ("scalar", [1767225600001, "2"], 2.0),  # Loki sends milliseconds
        ("vector", [{"metric": {}, "value": [1767225600.001, "+Inf"]}], float("inf")),
    ],
)
def test_samples_are_parsed_from_vector_matrix_and_scalar_results(
    store, client, kind, result, expected
):
    store.responses = [samples_response(kind, result)]

    found = client.query_instant("1 + 1")

    [(_, samples)] = found
    assert samples == [(T + 1_000_000, expected)]
    assert found.to_polars()["value"].to_list() == [expected]


def test_query_method_raises_wrong_kind_for_a_metric_result(store, client):
    store.responses = [samples_response("matrix", [])]

    with pytest.raises(WrongKind, match="query_samples"):
        client.query("rate({}[1m])")


def test_step_and_time_are_sent_without_rounding(store, client):
    store.responses = [samples_response("matrix", []), samples_response("vector", [])]

    client.query_samples("q", start=T, end=T + 9, step=timedelta(milliseconds=1500))
    client.query_instant("q", at=datetime(2026, 1, 1, 0, 0, 0, 1, tzinfo=UTC))

    assert store.requests[0][2]["step"] == "1.500000000"
    assert store.requests[1][2]["time"] == str(T + 1000)


def test_datetime_without_a_time_zone_is_refused(client):
    with pytest.raises(ValueError, match="no time zone"):
        client.query("{}", start=datetime(2026, 1, 1))  # noqa: DTZ001


def test_response_without_data_gives_no_labels(store, client):
    """The store omits `data` if there are no labels."""
    store.responses = [{"status": "success"}]

    assert client.labels() == []


def test_series_sends_the_selector(store, client):
    store.responses = [{"status": "success", "data": [{"app": "a"}]}]

    assert client.series('{app="a"}') == [{"app": "a"}]
    assert store.requests[0][2]["match[]"] == '{app="a"}'


def test_label_name_is_percent_encoded_in_the_path(store, client):
    store.responses = [{"status": "success", "data": ["x"]}]

    assert client.label_values("a/b c") == ["x"]
    assert store.requests[0][1] == "/loki/api/v1/label/a%2Fb%20c/values"


def test_address_without_a_scheme_is_refused():
    with pytest.raises(ValueError, match="not an address such as"):
        Client("store:3100")


@pytest.mark.parametrize(
    ("choice", "sent"), [(None, None), (True, "true"), (False, "false")]
)
def test_the_choice_of_partial_responses_is_sent(store, choice, sent):
    warnings = ["partial response: ingesters n4 and n5 are absent"]
    store.responses = [streams_response() | {"warnings": warnings}]
    client = Client("http://store.invalid", allow_partial_response=choice)

    assert client.query('{app="shop"}').warnings == warnings
    [(_, _, params, _)] = store.requests
    assert params.get("allow_partial_response") == sent


def test_a_tenants_ingesters_are_listed(store, client):
    store.responses = [{"ingesters": [{"name": "n1"}]}]

    assert client.ingesters() == [{"name": "n1"}]
    assert store.requests[0][1] == "/loki/api/v1/ingesters"
