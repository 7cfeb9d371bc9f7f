"""Syslog framing: the same messages, however TCP divides the bytes."""

import random

import pytest

from loki_py.wire.syslog.frames import Segment, StreamState, frames_of

LIMIT = 20
FRAMES = [
    (b"<1>line\n", b"<1>line"),
    (b"12 <1>two\nlines", b"<1>two\nlines"),
    (b"\r\n<1>crlf\r\n", b"<1>crlf"),
    (b"<1>nul\0", b"<1>nul"),
    (b"7 <1>end\n", b"<1>end"),
    (b"404 not found\n", b"404 not found"),
    (b"12345678901 <1>\n", b"12345678901 <1>"),
    (b"x" * LIMIT + b"\r\n", b"x" * LIMIT),
    (b"y" * 70 + b"\n", b"y" * LIMIT),
    (b"70 <" + b"z" * 40 + b"\n" + b"z" * 28, b"<" + b"z" * 19),
    (("a" + "ü" * 30 + "\n").encode(), ("a" + "ü" * 9).encode()),
    (b"<1>unterminated", b"<1>unterminated"),
]


def split(segments):
    frames = frames_of(segments, message_bytes_max=LIMIT, now_ns=0)
    return [frames.data[a:b] for a, b, *_ in frames.spans], frames.truncated_count


def read_in_parts(data, size):
    state, found, truncated = StreamState(), [], 0
    for at in range(0, len(data) + size, size):
        some, count = split([Segment(data[at : at + size], "", state, at >= len(data))])
        found, truncated = found + some, truncated + count
        assert len(state.rest) <= LIMIT + 20
    return found, truncated


@pytest.mark.parametrize("size", [1, 2, 3, 7, 16, 33, 1_000])
def test_both_framings_are_read_in_parts_of_any_size(size):
    sent, expected = zip(*FRAMES, strict=True)

    assert read_in_parts(b"".join(sent), size) == ([*expected], 3)


def test_random_bytes_give_the_same_messages_whole_and_in_parts():
    rng = random.Random(0)
    for _ in range(100):
        data = b"".join(
            rng.choices([b"1", b"9 <", b"<", b" ", b"x\n", b"abcdef"], k=40)
        )

        assert read_in_parts(data, 3)[0] == read_in_parts(data, 1_000)[0], data


def test_connections_and_datagrams_in_one_call_stay_apart():
    one, other = StreamState(), StreamState()
    first = [
        Segment(b"a\nb", "", one),
        Segment(b"c\nd\n", ""),
        Segment(b"5 <", "", other),
    ]
    second = [
        Segment(b"1>", "", other, True),
        Segment(b"b\n", "", one),
        Segment(b"", ""),
    ]

    assert split(first) == ([b"a", b"c\nd"], 0)
    assert split(second) == ([b"<1>", b"bb"], 1)


@pytest.mark.parametrize("size", [1, 3, 16, 1_000])
def test_messages_that_are_cut_off_with_a_line_are_counted(size):
    data = b"<134>text " * 30 + b"<b> <> <1234>\n" + b"60 " + b"<1>" * 20 + b"<1>a<2>\n"
    state = StreamState()
    parts = [
        Segment(data[at : at + size], "", state) for at in range(0, len(data), size)
    ]

    found = [frames_of([each], message_bytes_max=LIMIT, now_ns=0) for each in parts]

    assert sum(each.unframed_count for each in found) == 28
