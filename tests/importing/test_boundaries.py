"""A line with its own time begins an entry, and a time within a message does not."""

import pytest
from fakes.imports import messages, seconds, timed

from loki_py.importing.options import NoTimeFound


def at(minute):
    return f"2023-11-14 22:{minute:02}:00"


def iso(minute):
    return at(minute).replace(" ", "T")


ACCESS = '{} - bob [14/Nov/2023:22:{:02}:00 +0000] "GET /?t=2020-01-01T00:00:00"'


@pytest.mark.parametrize(
    "entries",
    [
        [f"ERROR {at(0)} a", f" INFO {at(1)} b", f" WARN {at(2)} c"],
        [f"{pid:5}:20231114:220{n}00.1 a" for n, pid in enumerate([9876, 12345, 123])],
        [f"{at(0)} [error] a", ACCESS.format("::1", 1), ACCESS.format("a.example", 2)],
        [f"{at(0)} a", f"worker: {at(1)} b", f"{at(2)} c"],
        [f"{at(0)} a", f'{{"ts":"{iso(1)}Z"}}', f"ts={iso(2)}Z level=info msg=c"],
        [f'{{"ts":"{iso(0)}Z"}}', f"INFO {at(1)} b", f'{{"ts":"{iso(2)}Z"}}'],
        [f"{at(0)} a", "Nov 14 22:01:00 host b", "14/11/2023 22:02:00 c"],
        [f"Started GET /{n} at {at(n)}\n  Rendered\nCompleted\nOK" for n in range(3)],
        [f"{1_699_999_200_000 + n * 60_000} a\nb\nc" for n in range(3)],
        [f"# Time: {iso(n)}\n# User\nSELECT\nWHERE t < '{at(n)}';" for n in range(3)],
    ],
    ids=[
        "padded level", "padded process id", "access and error lines", "named program",
        "records in text", "text in records", "three formats", "sentences",
        "few unix times", "slow log",
    ],
)  # fmt: skip
def test_each_line_with_its_own_time_begins_an_entry_without_a_warning(entries):
    text = "\n".join(entries)

    assert [line for _, line in timed(text)] == entries
    assert (seconds(text), messages(text)) == ([iso(n) for n in range(3)], "")


@pytest.mark.parametrize(
    "first", ["{} ERROR failed", "ERROR [main] {} failed", "app.db {} failed"]
)
@pytest.mark.parametrize("time", ["2020-01-01 00:00:00", at(1)])
@pytest.mark.parametrize(
    "inner",
    [
        "ValueError: {} is too late",
        "billing.Expired: {} is too late",
        "DETAIL:  Key (t)=({}) already exists.",
        "[parameters: ('{}', 7)]",
        "    {} INFO in a dump",
    ],
)
def test_time_in_an_exception_does_not_split_its_stack_trace(first, time, inner):
    trace = (
        f'{first.format(at(1))}\nTraceback (most recent call last):\n  File "a.py"\n'
    )
    entries = [first.format(at(0)), trace + inner.format(time), first.format(at(2))]

    assert [line for _, line in timed("\n".join(entries))] == entries


@pytest.mark.parametrize(
    ("inner", "is_joined"),
    [
        ("bad row:\n2020-01-01 00:00:00,a,b", True),
        ('{"timestamp":"2020-01-01T00:00:00Z"}', True),
        (f"the backup ended at {at(1)} today", True),
        ("2020-01-01 00:00:00,a,b", False),
    ],
)
def test_line_that_may_or_may_not_be_an_entry_gives_a_warning(inner, is_joined):
    text = f"{at(0)} INFO a\n{inner}\n{at(2)} INFO b"

    assert len(timed(text)) == 3 - is_joined
    assert messages(text).startswith(f"line {2 + inner.count(chr(10))}: ")


@pytest.mark.parametrize(
    "start", ["", f"End-Date: {at(0)}\n"], ids=["whole", "rotated"]
)
def test_blocks_between_empty_lines_get_the_time_of_their_first_line(start):
    output = f"Unpacking gpg (2.2.40-1.1) ...\n{at(9)} output of a script"
    blocks = [
        f"Start-Date: {at(n)}\n{output * (not start)}x\nEnd-Date: {at(n + 1)}"
        for n in (2, 4, 6)
    ]
    text = start + "\n" + "\n\n".join(blocks)

    assert [line for _, line in timed(text)][-3:] == blocks
    assert seconds(text)[-3:] == [iso(2), iso(4), iso(6)]


@pytest.mark.parametrize(
    "text",
    [
        "About these logs\n\n" + "text\n" * 9 + f"It was written at {at(0)} by us\n",
        f"{at(0)} opened\n" + "22:00:01 a\n22:00:02 b\n22:00:03 c\n",
    ],
    ids=["a time in prose", "times without dates"],
)
def test_one_date_does_not_make_a_log_of_a_file_whose_lines_have_none(text):
    with pytest.raises(NoTimeFound):
        timed(text)


def test_time_in_a_url_does_not_hide_the_time_that_follows_it():
    paths = ["/", "/", "/?since=2020-01-01T00:00:00Z", "/"]
    text = "".join(f'Started GET "{p}" at {at(n)}\nOK\n' for n, p in enumerate(paths))

    assert seconds(text) == [iso(n) for n in range(4)]
