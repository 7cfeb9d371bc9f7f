"""Client commands against a fake server: output and exit statuses."""

import json
from urllib.parse import quote

import pytest
from fakes.rigs.responses import data

from loki_py.cli.terminal import HINTS
from loki_py.client.connection import RequestFailed

T = 1_767_225_600_000_000_000


STREAMS = data(
    "streams",
    [{"stream": {"app": "a"}, "values": [[str(T + 1), "two"], [str(T), "one"]]}],
)


def test_query_prints_entries_to_stdout_and_details_to_stderr(server, run):
    server.responses["/loki/api/v1/query_range"] = STREAMS

    status, out, err = run("query", '{app="a"}', "--timezone", "UTC")

    assert status == 0
    assert out == ("2026-01-01T00:00:00Z {} two\n2026-01-01T00:00:00Z {} one\n")
    assert "http://localhost:3100/loki/api/v1/query_range?" in err
    assert 'Common labels: {app="a"}' in err


def test_query_options_become_request_parameters(server, run):
    server.responses["/loki/api/v1/query_range"] = STREAMS

    run(
        "query",
        "x",
        "--from=2026-01-01T00:00:00Z",
        "--to=2026-01-01T01:00:00Z",
        "--limit=2",
        "--forward",
        "--step=1m",
        "-o",
        "raw",
    )

    assert server.requests[0] == (
        "/loki/api/v1/query_range",
        {
            "query": "x",
            "start": str(T),
            "end": str(T + 3_600 * 10**9),
            "limit": "2",
            "direction": "forward",
            "step": "1m",
        },
    )


def test_metric_query_prints_json(server, run):
    server.responses["/loki/api/v1/query_range"] = data("matrix", [{"metric": {}}])

    status, out, _ = run("query", "rate(x)", "-q")

    assert status == 0
    assert json.loads(out) == [{"metric": {}}]


def test_instant_query_prints_json(server, run):
    server.responses["/loki/api/v1/query"] = data("vector", [])

    status, out, _ = run("instant-query", "x", "--now", "1767225600", "-q")

    assert (status, out) == (0, "[]\n")
    assert server.requests[0][1]["time"] == str(T)


def test_labels_and_values_are_printed_one_per_line(server, run):
    server.responses["/loki/api/v1/labels"] = {"status": "success", "data": ["a", "b"]}
    server.responses["/loki/api/v1/label/a/values"] = {"status": "success"}

    assert run("labels", "-q")[1] == "a\nb\n"
    assert run("labels", "a", "-q")[1] == ""


def test_series_command_prints_label_sets_or_a_table(server, run):
    server.responses["/loki/api/v1/series"] = {
        "status": "success",
        "data": [{"b": "2", "a": "1"}, {"a": "1"}],
    }

    assert run("series", "{}", "-q")[1] == '{a="1", b="2"}\n{a="1"}\n'
    assert "Total Streams:  2" in run("series", "--analyze-labels", "-q")[1]


def test_refused_query_exits_with_status_1_and_a_one_line_error(server, run):
    server.responses["/loki/api/v1/query_range"] = RequestFailed("no", status=400)

    status, out, err = run("query", "x", "-q")

    assert (status, out, err) == (1, "", "loki-py: no\n")


@pytest.mark.parametrize(
    "arguments",
    [
        ("query",),
        ("query", "x", "--output", "xml"),
        ("query", "x", "--since", "soon"),
        ("query", "x", "--from", "soon"),
        ("query", "x", "--timezone", "Mars"),
        ("push", "--label", "novalue"),
        ("push", "--timestamp-regex", "("),
        ("push", "--encoding", "klingon"),
        ("push", "--encoding", "hex"),
        ("push", "--timestamp-format", "%Y"),
        ("labels", "--ca-cert", "/no/such/file"),
        ("nonsense",),
        ("serve", "--set", "nonsense=1"),
    ],
)
def test_invalid_command_line_exits_with_status_2(run, arguments):
    assert run(*arguments)[0] == 2


def test_push_sends_each_line_once_with_its_label(server, run, tmp_path):
    path = tmp_path / "x.log"
    path.write_bytes(b"one\r\n\ntwo \xff\nlast")

    status, _, _ = run("push", "--label", "app=a", path)

    streams = [stream for push in server.pushed for stream in push["streams"]]
    values = [value for stream in streams for value in stream["values"]]
    assert status == 0
    assert all(stream["stream"] == {"app": "a"} for stream in streams)
    assert [line for _, line in values] == [
        "one",
        "",
        "two \ufffd",
        "last",
    ]
    stamps = [int(stamp) for stamp, _ in values]
    assert stamps == sorted(set(stamps))


def test_several_files_get_a_filename_label(server, run, tmp_path):
    for name in ("a.log", "b.log"):
        (tmp_path / name).write_text("x\n")

    run("push", "--label", "app=a", tmp_path / "a.log", tmp_path / "b.log")

    names = [push["streams"][0]["stream"]["filename"] for push in server.pushed]
    assert names == [str(tmp_path / "a.log"), str(tmp_path / "b.log")]


SAVED = "Grüße “eins”\nzwei €\n"


@pytest.mark.parametrize(
    ("data", "options"),
    [
        (SAVED.encode("utf-8-sig"), ()),
        (SAVED.encode("utf-16"), ()),
        (SAVED.replace("\n", "\r\n").encode(), ()),
        (SAVED.replace("\n", "\r\n").encode("utf-16"), ()),
        (SAVED.encode("cp1252"), ("--encoding", "cp1252")),
    ],
)
def test_push_decodes_common_text_formats(server, run, tmp_path, data, options):
    (tmp_path / "a").write_bytes(data)

    status, _, errors = run("push", "-l", "app=a", *options, tmp_path / "a")

    [stream] = server.pushed[0]["streams"]
    assert [line for _, line in stream["values"]] == SAVED.splitlines()
    assert (status, errors) == (0, "")


@pytest.mark.parametrize(
    ("data", "options", "expected"),
    [
        (b"a\nGr\xfc\xdfe\n\xfc\n", (), ["a", "Gr\ufffd\ufffde", "\ufffd"]),
        (b"a\nb\x81\n", ("--encoding", "cp1252"), ["a", "b\ufffd"]),
    ],
)
def test_push_warns_once_about_replaced_bytes(
    server, run, tmp_path, data, options, expected
):
    (tmp_path / "a").write_bytes(data)

    _, _, errors = run("push", "-l", "app=a", *options, tmp_path / "a")

    [stream] = server.pushed[0]["streams"]
    assert [line for _, line in stream["values"]] == expected
    assert errors.count("--encoding") == 1
    assert "line 2 is not" in errors


def test_push_is_split_into_batches(server, run, tmp_path):
    (tmp_path / "a").write_text("x\n" * 10)

    run("push", "--label", "app=a", "--batch-lines", "4", tmp_path / "a")

    counts = [len(push["streams"][0]["values"]) for push in server.pushed]
    assert counts == [4, 4, 2]


@pytest.mark.parametrize("status", [429, 500, 503, 0])
def test_push_is_retried_while_the_server_is_busy(server, run, tmp_path, status):
    (tmp_path / "a").write_text("x\n")
    server.refusals = [RequestFailed("busy", status=status)] * 3

    assert run("push", "--label", "app=a", tmp_path / "a")[0] == 0
    assert len(server.pushed) == 1


def test_invalid_push_is_reported_and_not_retried(server, run, tmp_path):
    (tmp_path / "a").write_text("x\n" * 5)
    server.refusals = [RequestFailed("too old", status=400)]

    status, _, err = run(
        "push", "--label", "app=a", "--batch-lines", "3", tmp_path / "a"
    )

    assert status == 1
    assert "too old" in err
    assert len(server.pushed) == 1


@pytest.mark.parametrize("status", [401, 403])
def test_push_stops_at_once_if_access_is_denied(server, run, tmp_path, status):
    (tmp_path / "a").write_text("x\n" * 10)
    server.refusals = [RequestFailed("who?", status=status)] * 10

    exit_status, _, err = run(
        "push", "--label", "app=a", "--batch-lines", "1", tmp_path / "a"
    )

    assert exit_status == 1
    assert len(server.requests) == 1
    assert err.startswith("loki-py: who?\n")
    assert ("--org-id" in err) == (status == 401)


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ([], "not a time of 10, 13, 16 or 19 digits: '12'"),
        (["--timestamp-format", "%Y"], "time data '12' does not match format '%Y'"),
        (["--timestamp-format", "%Q"], "'Q' is a bad directive in format '%Q'"),
    ],
)
def test_unparsable_timestamp_is_reported(server, run, tmp_path, options, expected):
    path = tmp_path / "a"
    path.write_text("at 12 x\n")

    status, _, err = run(
        "push", "--label", "app=a", "--timestamp-regex", r"\d+", *options, path
    )

    assert (status, err) == (1, f"loki-py: {path}: {expected}\n")
    assert server.pushed == []


def test_push_gives_up_if_the_server_stays_unreachable(server, run, tmp_path):
    (tmp_path / "a").write_text("x\n")
    server.refusals = [RequestFailed("gone")] * 100

    assert run("push", "--label", "app=a", "--retries", "2", tmp_path / "a")[0] == 1
    assert len(server.requests) == 3


def test_push_of_a_missing_file_exits_with_status_1(run, tmp_path):
    status, _, err = run("push", "--label", "app=a", tmp_path / "gone")

    assert status == 1
    assert "gone" in err


@pytest.mark.parametrize("zone", ["Local", "local", "UTC", "Europe/Berlin"])
def test_times_are_parsed_and_printed_in_the_given_time_zone(
    server, run, monkeypatch, zone
):
    monkeypatch.setenv("TZ", "UTC")
    server.responses["/loki/api/v1/query_range"] = STREAMS
    hour = 1 if "/" in zone else 0

    _, out, _ = run(
        *("query", "x", "--timezone", zone, "--no-labels", "-q", "--include-label=x"),
        *(f"--from=2026-01-01T0{hour}:00:00", f"--to=2026-01-01T0{hour}:00:01"),
    )

    offset = "+01:00" if hour else "Z"
    assert out.startswith(f"2026-01-01T0{hour}:00:00{offset} two\n")
    assert server.requests[0][1]["start"] == str(T)


def test_options_may_precede_the_command(server, run):
    """logcli accepts this order too."""
    server.responses["/loki/api/v1/labels"] = {"data": ["app"]}

    status, out, err = run(
        *("--addr=http://host:1", "-q", "-o", "raw", "--org-id", "t"), "labels"
    )

    assert (status, out, err) == (0, "app\n", "")


@pytest.mark.parametrize("name", ["a b", "ü/x", "x?y=1", "../series"])
def test_label_name_is_escaped_in_the_path(server, run, name):
    server.responses[f"/loki/api/v1/label/{quote(name, safe='')}/values"] = {"data": []}

    assert run("labels", name, "-q") == (0, "", "")


def test_unreachable_server_error_has_the_address_and_a_hint(server, run):
    server.responses["/loki/api/v1/labels"] = RequestFailed("no response from http://h")

    status, _, err = run("labels", "-q")

    assert status == 1
    assert err == f"loki-py: no response from http://h\n{HINTS[0]}\n"


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (("--from=yesterday",), "write it as 2026-01-31T18:30:00Z"),
        (("--since=5",), "write 5m, 1h30m or 2d"),
        (("--addr=localhost:3100",), "such as http://localhost:3100"),
        (("--timezone=Nowhere",), "Local, UTC or a name such as"),
        (("--to=2026-01-01", "--from=2026-01-02"), "--from must be before --to"),
    ],
)
def test_invalid_option_error_explains_the_valid_form(run, arguments, expected):
    status, _, err = run("labels", *arguments)

    assert status == 2
    assert expected in " ".join(err.replace("│", "").split())


def test_compact_prints_the_result_and_fails_if_a_day_has_a_problem(server, run):
    day = {"tenant": "t", "day": "2026-01-01", "entries": 5, "problem": ""}
    server.responses["/compactor/run"] = {"days": [day], "set_aside": []}

    assert run("compact", "--closed") == (0, json.dumps(day) + "\n", "")
    assert server.requests == [
        ("/compactor/run", {"closed": "true", "cluster": "true"})
    ]

    day["problem"] = "no space"
    assert run("compact")[0] == 1

    server.responses["/compactor/run"] = {"days": [], "set_aside": []}
    assert run("compact") == (0, "", "nothing to merge\n")
