"""What a pipe delivers becomes entries while the pipe is still open."""

import os
import zlib
from threading import Event

import pytest

from loki_py.importing.files import batches_of
from loki_py.importing.notes import Notes
from loki_py.importing.options import FileOptions
from loki_py.importing.pipes import Pipe
from loki_py.importing.sources import Source

T = "2023-11-14T22:13:20Z"
PAUSE = None


class ScriptedPipe:
    """Returns the given reads; a test fails if it reads beyond them."""

    def __init__(self, reads):
        self._reads = [
            each.encode() if isinstance(each, str) else each for each in reads
        ]

    def read(self, _):
        assert self._reads, "the entries have not come, although the pipe has paused"
        return self._reads.pop(0)

    def seekable(self):
        return False

    def close(self):
        pass


def first_lines(count, *reads, **options):
    source = Source("/dev/stdin", 0, 0, lambda: ScriptedPipe(reads), is_live=True)
    batches, lines = batches_of(source, FileOptions(**options), Notes()), []
    while len(lines) < count:
        lines += next(batches).line.to_pylist()
    return lines


@pytest.mark.parametrize(
    ("reads", "lines"),
    [
        ([f"{T} a\n"], [f"{T} a"]),
        ([PAUSE, "starting\n", PAUSE, PAUSE, f"{T} a\n"], ["starting", f"{T} a"]),
        ([f"{T} a\n b", PAUSE, "\n c\n"], [f"{T} a\n b\n c"]),
        ([f'{{"time":"{T}"}}\n'], [f'{{"time":"{T}"}}']),
        ([f'{{\n"time":"{T}"', PAUSE, "\n}\n"], [f'{{"time":"{T}"}}']),
        (['{"__REALTIME_TIMESTAMP":"1700000000000000","MESSAGE":"a"}\n'], ["a"]),
        (["time,message\n", PAUSE, PAUSE, f"{T},a\n"], ["a"]),
        ([f"{T} a\n", PAUSE, f'{{"ts":"{T}"}}\n'], [f"{T} a", f'{{"ts":"{T}"}}']),
        ([f'{{"time":"{T}"}}', PAUSE], [f'{{"time":"{T}"}}']),
        (
            ["Built: 2020-01-01 00:00:00\n", PAUSE, f"{T} a\n"],
            ["Built: 2020-01-01 00:00:00", f"{T} a"],
        ),
        (
            ["#Date: 2020-01-01 00:00:00\n", PAUSE, f"#Fields: time x\n{T} a\n"],
            [f"{T} a"],
        ),
    ],
    ids=[
        "text",
        "banner",
        "stack trace",
        "json",
        "pretty",
        "journal",
        "csv",
        "mixed",
        "no newline",
        "dated banner",
        "w3c",
    ],
)
def test_entries_come_after_two_pauses(reads, lines):
    assert first_lines(len(lines), *reads, PAUSE, PAUSE) == lines


def test_compressed_pipe_is_decoded_as_it_arrives():
    packer = zlib.compressobj(wbits=31)
    data = packer.compress(f"{T} a\n".encode()) + packer.flush(zlib.Z_SYNC_FLUSH)

    assert first_lines(1, data, PAUSE, PAUSE) == [f"{T} a"]


def test_stopped_pipe_ends_after_the_data_that_is_waiting_in_it():
    (reader, writer), stop = os.pipe(), Event()
    pipe = Pipe(reader, stop)
    os.write(writer, b"waiting")

    stop.set()

    assert [pipe.read(1), pipe.read(1)] == [b"waiting", b""]
    pipe.close()
    os.close(writer)
