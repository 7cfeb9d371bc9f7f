"""Control characters from a server are escaped on a terminal, but not in files."""

import json
import sys

import pytest

from loki_py.client.connection import RequestFailed

EVIL = "a\x1b]0;x\a\x9b31m\x7f\u202eb\u2066"
CONTROL_CHARS = set("\x1b\a\x9b\x7f\u202e\u2066")
API = "/loki/api/v1/"
SELECTOR = '{a="b"}'


def result(kind, found, **more):
    return {"data": {"resultType": kind, "result": found, "stats": {}}} | more


LINES = result("streams", [{"stream": {"a": EVIL}, "values": [["1", EVIL]]}])
SAMPLES = result("vector", [{"metric": {"a": EVIL}, "value": [1, "2"]}])
FIELD = {"label": EVIL, "type": EVIL, "cardinality": 1}

CASES = {
    "lines": (["query", SELECTOR], "query_range", LINES),
    "json lines": (["query", SELECTOR, "-ojsonl"], "query_range", LINES),
    "samples": (["instant-query", "x"], "query", SAMPLES),
    "warning": (["instant-query", "x"], "query", {**SAMPLES, "warnings": [EVIL]}),
    "names": (["labels"], "labels", {"data": [EVIL]}),
    "values": (["labels", "a"], "label/a/values", {"data": [EVIL]}),
    "series": (["series"], "series", {"data": [{EVIL: EVIL}]}),
    "counts": (["series", "--analyze-labels"], "series", {"data": [{EVIL: EVIL}]}),
    "volume": (["volume", SELECTOR], "index/volume", SAMPLES),
    "fields": (["detected-fields", SELECTOR], "detected_fields", {"fields": [FIELD]}),
    "json fields": (
        ["detected-fields", SELECTOR, "-ojsonl"],
        "detected_fields",
        {"fields": [FIELD]},
    ),
    "field": (
        ["detected-fields", SELECTOR, "a"],
        "detected_field/a/values",
        {"values": [EVIL]},
    ),
    "error": (["labels"], "labels", RequestFailed(EVIL, status=400)),
}


@pytest.fixture
def terminal(monkeypatch, capsys):  # noqa: ARG001  # capsys is needed for its setup
    """Make stdout and stderr look like a terminal, with colours turned off.

    `capsys` must be set up first, because it replaces the objects patched here.
    """
    monkeypatch.setenv("NO_COLOR", "1")
    monkeypatch.setattr(type(sys.stdout), "isatty", lambda _: True)


@pytest.mark.parametrize("name", CASES)
@pytest.mark.usefixtures("terminal")
def test_no_command_passes_control_characters_to_the_terminal(run, server, name):
    arguments, path, server.responses[API + path] = CASES[name]

    _, out, err = run(*arguments)

    assert "31m" in out + err
    assert CONTROL_CHARS.isdisjoint(out + err)


@pytest.mark.parametrize(
    "name", sorted(CASES.keys() - {"lines", "series", "counts", "warning"})
)
def test_output_to_files_and_pipes_is_not_escaped(run, server, name):
    arguments, path, server.responses[API + path] = CASES[name]

    _, out, err = run(*arguments, "--quiet")

    assert "\x9b31m\x7f\u202eb\u2066" in out + err


@pytest.mark.usefixtures("terminal")
def test_escaped_json_on_a_terminal_decodes_to_the_original(run, server):
    arguments, path, server.responses[API + path] = CASES["json lines"]

    _, out, _ = run(*arguments)

    assert json.loads(out)["line"] == EVIL


@pytest.mark.usefixtures("terminal")
def test_raw_output_is_not_escaped(run, server):
    _, path, server.responses[API + path] = CASES["lines"]

    _, out, _ = run("query", SELECTOR, "--output=raw")

    assert out == f"{EVIL}\n"


@pytest.mark.usefixtures("terminal")
def test_part_files_are_not_escaped(run, server, tmp_path):
    _, path, server.responses[API + path] = CASES["json lines"]

    run("query", SELECTOR, "-ojsonl", f"--part-path-prefix={tmp_path}/part")

    [part] = tmp_path.iterdir()
    assert "\x9b31m\x7f\u202eb\u2066" in part.read_text()
