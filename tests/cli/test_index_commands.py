"""Index and metadata commands: their parameters, and logcli-compatible output."""

import io

import pytest
from fakes.rigs.responses import data

from loki_py.base.encoding.sizes import decimal_size_text

INDEX = "/loki/api/v1/index"
FIELDS = "/loki/api/v1/detected_fields"


def test_stats_command_prints_bytes_chunks_streams_and_entries(server, run):
    server.responses[f"{INDEX}/stats"] = {
        "streams": 1,
        "chunks": 2,
        "bytes": 7_900,
        "entries": 50,
    }

    status, out, _ = run("stats", '{app="a"}', "-q")

    assert status == 0
    assert out == "{\n  bytes: 7.9kB\n  chunks: 2\n  streams: 1\n  entries: 50\n}\n"
    assert server.requests[0][1]["query"] == '{app="a"}'


@pytest.mark.parametrize(
    ("size_bytes", "text"),
    [(0, "0B"), (9, "9B"), (999, "999B"), (1_500, "1.5kB"), (82_854_982, "83MB")],
)
def test_sizes_are_formatted_as_in_loki(size_bytes, text):
    assert decimal_size_text(size_bytes) == text


def test_volume_command_sends_its_options_and_prints_json(server, run):
    server.responses[f"{INDEX}/volume"] = data("vector", [])

    _, out, _ = run("volume", "{}", "--targetLabels", "a", "--targetLabels=b", "-q")

    assert out == "[]\n"
    params = server.requests[0][1]
    assert (params["targetLabels"], params["limit"]) == ("a,b", "30")
    assert "step" not in params


def test_volume_range_sends_a_step(server, run):
    server.responses[f"{INDEX}/volume_range"] = data("matrix", [])

    run("volume_range", "{}", "--step=1m", "--aggregateByLabels", "-q")

    params = server.requests[0][1]
    assert (params["step"], params["aggregateBy"]) == ("1m", "labels")


def test_detected_fields_are_printed_sorted_with_type_and_cardinality(server, run):
    server.responses[FIELDS] = {
        "fields": [
            {"label": "b", "type": "int", "cardinality": 2, "parsers": ["json"]},
            {"label": "a", "type": "string", "cardinality": 1, "parsers": None},
        ]
    }

    _, out, _ = run("detected-fields", "{}", "--line-limit", "5", "-q")

    assert out == (
        "label: a\t\ttype: string\t\tcardinality: 1\n"
        "label: b\t\ttype: int\t\tcardinality: 2\n"
    )
    assert server.requests[0][1]["line_limit"] == "5"


def test_values_of_a_field_are_printed_one_per_line(server, run):
    server.responses["/loki/api/v1/detected_field/a/values"] = {"values": ["x", "y"]}

    assert run("detected-fields", "{}", "a", "-q")[1] == "x\ny\n"


def test_query_is_formatted_without_a_server(run, monkeypatch):
    saved = io.BytesIO(' {app = "a"}|="x" \r\n'.encode("utf-16"))
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(saved))

    assert run("fmt")[1] == '{app="a"} |= "x"\n'
    assert run("fmt", 'sum(rate({a="b"}[1m]))')[1] == 'sum(rate({a="b"}[1m]))\n'
    assert run("fmt", "{")[0] == 1
