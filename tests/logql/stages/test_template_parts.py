"""Rendering a template on columns equals rendering it for each entry alone."""

from pathlib import Path

import numpy as np
import polars as pl
import pytest
from fakes.templates import render_template
from logql.engine import batch, lines, run_query

from loki_py.logql.exec.frame import Frame
from loki_py.logql.exec.stream_table import StreamTable
from loki_py.logql.stages.formats import FrameTemplate
from loki_py.logql.template.errors import TemplateError, TemplateInvalid
from loki_py.logql.template.template import compile_template

ENTRIES = [
    ("1", "two words", "error", "1m30s", '{"x":{"y":[1,2.5,"z"]},"n":null}', "LINE"),
    ("0", "", "Straße", "x", "[", ""),
    ("1", "two words", "error", "1m30s", "{}", "LINE"),
    (None, "é", None, "5KB", None, "another line"),
    ("-7.5", " a ", "warn", "12", '{"x":1}', "LINE"),
]
TIME_NS = 1_700_000_000_123_456_789
NAMES = ("a", "b", "level", "d", "j")


def templates():
    text = (Path(__file__).parents[2] / "logql" / "templates.txt").read_text()
    found = [line for line in text.split("\n") if line and not line.startswith("#")]
    return found[::2]


@pytest.mark.parametrize("call", ["__line__", "__timestamp__ | unixEpoch"])
def test_named_template_can_read_the_line_and_timestamp(call):
    rows = batch([({"app": "x"}, 1, "one"), ({"app": "x"}, 2, "two")])
    inline = "{{" + call + "}}"
    defined = '{{define "t"}}' + inline + '{{end}}{{template "t"}}'

    found, expected = (
        lines(run_query(f'{{app="x"}} | line_format `{each}`', rows))
        for each in (defined, inline)
    )

    assert found == expected


def frame_of_entries():
    one = batch([({"app": "x"}, 1, "")])
    lines = pl.Series([entry[-1] for entry in ENTRIES], dtype=pl.String)
    count = len(ENTRIES)
    frame = Frame(
        StreamTable(one.streams),
        row=np.arange(count),
        stream=np.zeros(count, np.uint32),
        timestamp_ns=np.full(count, TIME_NS),
        line=lines,
    )
    for i, name in enumerate(NAMES):
        values = pl.Series([entry[i] for entry in ENTRIES], dtype=pl.String)
        frame.set_parsed(name, values)
    return frame


def alone(source, entry):
    labels = {n: v for n, v in zip(NAMES, entry, strict=False) if v is not None}
    try:
        output = render_template(source, {**labels, "app": "x"}, entry[-1], TIME_NS)
    except TemplateError as error:
        return None, str(error)
    return output, None


@pytest.mark.parametrize("source", templates())
def test_rendering_columns_equals_rendering_single_entries(source):
    """Compares output and errors for every template in templates.txt."""
    try:
        compile_template(source)
    except TemplateInvalid:
        return

    filled = FrameTemplate(source, name="line").fill(frame_of_entries())

    details = filled.details.to_list()
    details = details if len(details) == len(ENTRIES) else details * len(ENTRIES)
    got = list(zip(filled.texts.to_list(), details, strict=True))
    assert got == [alone(source, entry) for entry in ENTRIES]


@pytest.mark.parametrize(
    ("source", "parts"),
    [
        ("x {{ .a }}{{- .b -}} y", [[], ["a"], ["b"], []]),
        ("{{$x := .a}}{{$x}}", [["a"]]),
        ("x{{.}}", [None]),
        ("{{range .a}}{{$.b}}{{end}}{{.a}}", [None]),
    ],
)
def test_template_is_split_into_independent_parts(source, parts):
    """A template that uses variables or the whole label map stays one part."""
    found = [part.names for part in FrameTemplate(source, name="line")._parts]

    assert [names if names is None else sorted(names) for names in found] == parts
