"""Each record of a JSON document is an entry, however it is written and cut."""

import json

import pytest
from fakes.imports import decoded, messages, ns, timed

from loki_py.importing import unpacking
from loki_py.importing.formats import json_records
from loki_py.importing.formats.json_records import JsonLayout, one_per_line
from loki_py.importing.notes import Notes
from loki_py.importing.options import Unreadable

T = "2023-11-14T22:13:20"
RECORDS = [
    {"time": f"{T}Z", "msg": 'a "}{" \\', "items": [{"n": -1.5e3}, [], {}]},
    {"time": f"{T}Z", "msg": "é\n", "records": [{"ok": True, "x": None}]},
]
LINES = [json.dumps(each, separators=(",", ":")) for each in RECORDS]
DOCUMENTS = {
    "array": (f"[{', '.join(LINES)}]", JsonLayout(splits_arrays=True)),
    "pretty array": (json.dumps(RECORDS, indent=2), JsonLayout(splits_arrays=True)),
    "pretty": ("\r\n".join(json.dumps(r, indent=1) for r in RECORDS), JsonLayout()),
    "concatenated": ("".join(LINES), JsonLayout()),
    "wrapped": (f'{{"Records":[{",".join(LINES)}]}}', JsonLayout(key=b"Records")),
    "wrapped deeply": (
        json.dumps(
            {"a": {"b": [1]}, "r": {"hits": RECORDS, "n": {}}, "z": 1}, indent=1
        ),
        JsonLayout(key=b"hits"),
    ),
    "response": (
        f'{{"message":"ok","data":[{",".join(LINES)}]}}',
        JsonLayout(key=b"data"),
    ),
    "two arrays": (
        f'{{"errors":[{LINES[0]}],"ids":[1],"r":{{"events":[{LINES[1]}]}}}}',
        JsonLayout(key=b"errors"),
    ),
    "several wrappers": (
        "".join(
            f'{{"filters":{filters},"logEvents":[{line}]}}'
            for filters, line in zip(["[]", '["f"]'], LINES, strict=True)
        ),
        JsonLayout(key=b"logEvents"),
    ),
}


def rewritten(chunks, layout):
    return b"".join(one_per_line(chunks, layout, Notes())).decode()


@pytest.mark.parametrize("kind", DOCUMENTS)
def test_layout_is_detected_and_each_record_is_an_entry(kind):
    assert timed(DOCUMENTS[kind][0]) == [
        (ns(T, n), line) for n, line in enumerate(LINES)
    ]


@pytest.mark.parametrize("kind", DOCUMENTS)
def test_records_are_the_same_wherever_a_chunk_ends(kind):
    text, layout = DOCUMENTS[kind]
    data = text.encode()

    for at in range(1, len(data)):
        lines = rewritten([data[:at], data[at:]], layout).splitlines()
        assert [line for line in lines if line.strip()] == LINES


def test_json_lines_and_whatever_is_between_them_stay_unchanged_wherever_they_are_cut():
    other = ['  {"a": 1} and text', '{"a":1},', "[{}]", "panic: {", '{"a":"', "", "\t"]
    text = "\r\n".join([*(LINES[0][:at] for at in range(len(LINES[0]))), *other])
    text = text.replace("\r\n", f"\r\n{LINES[1]}\n")

    assert rewritten([text.encode()], JsonLayout()) == text


@pytest.mark.parametrize("kind", ["array", "wrapped"])
@pytest.mark.parametrize(("end", "error"), [("", "cut off"), ("}]?", "not valid")])
def test_damaged_array_gives_its_whole_records_and_an_error(kind, end, error):
    text, notes = (
        DOCUMENTS[kind][0].partition(',"records"')[0] + ":" * bool(end) + end,
        Notes(),
    )

    with pytest.raises(Unreadable, match=f"{error} after record 1"):
        decoded(text, notes=notes)

    assert notes.lines.entries == 1


def test_wrapper_that_is_larger_than_a_chunk_is_read_and_its_other_fields_are_mentioned(
    monkeypatch,
):
    monkeypatch.setattr(unpacking, "CHUNK_BYTES", 300)
    text = json.dumps(
        {"exported": "2024-01-01T00:00:00Z", "events": RECORDS * 9}, indent=1
    )

    assert [line for _, line in timed(text)] == LINES * 9
    assert "such as exported, are not stored" in messages(text)


def test_oversized_record_in_an_array_stops_the_file(monkeypatch):
    monkeypatch.setattr(json_records, "LINE_BYTES_MAX", 100)

    with pytest.raises(Unreadable, match="record 2 is longer than 100 bytes"):
        rewritten([b'[{},{"a":"', b"x" * 200, b'"}]'], JsonLayout(splits_arrays=True))


@pytest.mark.parametrize("text", ["[]", '{"Records": []}\n'])
def test_document_without_records_has_no_entries_and_is_no_error(text):
    assert (timed(text), messages(text)) == ([], "")


def test_record_with_an_array_of_timed_items_is_not_a_wrapper():
    line = json.dumps({"time": T, "msg": "sent", "events": RECORDS})

    assert timed(line) == [(ns(T), line)]


def test_pretty_json_in_a_text_log_is_not_rewritten():
    entry = f"{T} INFO sent\n{json.dumps(RECORDS[0], indent=1)}"

    assert [line for _, line in timed(f"{entry}\n{entry}")] == [entry, entry]


def test_document_whose_times_are_in_no_records_is_refused():
    text = json.dumps({"results": [[["@timestamp", f"{T}Z"], ["@message", "x"]]] * 9})

    with pytest.raises(Unreadable, match="one JSON document"):
        timed(text)


@pytest.mark.parametrize("options", [{}, {"time_format": "file"}])
@pytest.mark.parametrize("items", [[], [{"time": "2020-01-01T00:00:00Z"}]])
def test_records_with_an_array_are_no_wrappers_even_if_the_first_has_no_time(
    items, options
):
    lines = [json.dumps({"time": time, "events": items}) for time in ("", T, T)]

    assert [line for _, line in timed("\n".join(lines), **options)] == lines


def test_single_record_with_timed_items_is_one_entry_with_a_warning():
    line = json.dumps({"time": T, "items": RECORDS})

    assert timed(line) == [(ns(T), line)]
    assert "items of items have times" in messages(line)


def test_json_without_times_in_a_text_log_is_not_rewritten():
    entry = f'{T} INFO got\n{{"id": 0,\n  "b": 2}}\n{{"c": 1}}'

    assert timed(entry) == [(ns(T), entry)]
