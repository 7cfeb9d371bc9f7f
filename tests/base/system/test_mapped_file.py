"""Mapped files: no descriptor stays open, and truncation raises an error."""

import gc
import os
from pathlib import Path

import pytest

from loki_py.base.system.mapped_file import MappedFile
from loki_py.errors import TruncatedData

PAGE = 4096
DATA = bytes(range(256)) * 64


@pytest.fixture
def path(tmp_path):
    path = tmp_path / "file"
    path.write_bytes(DATA)
    return path


def test_bytes_stay_readable_without_a_descriptor_and_without_the_file(path):
    buffer = MappedFile(path).buffer()
    opened = [os.path.realpath(link) for link in Path("/proc/self/fd").iterdir()]
    path.unlink()
    gc.collect()

    assert str(path) not in opened
    assert buffer.slice(10, 300).to_pybytes() == DATA[10:310]


def test_file_is_unmapped_when_its_last_buffer_is_released(path):
    mapped = MappedFile(path)
    part = mapped.buffer().slice(5)
    del mapped
    assert str(path) in Path("/proc/self/maps").read_text()

    del part

    assert str(path) not in Path("/proc/self/maps").read_text()


def test_check_of_a_truncated_range_raises_and_names_the_file(path):
    """Without the check, the operating system would kill the process."""
    mapped = MappedFile(path)
    os.truncate(path, PAGE + 1)

    mapped.check(0, 2 * PAGE)
    with pytest.raises(
        TruncatedData, match="file was truncated from 16384 to 4097 bytes"
    ):
        mapped.check(3 * PAGE - 1, 2)


def test_truncation_is_detected_at_the_end_of_a_long_range(path):
    """If all pages of a long range are cached, `check` reads only the last page."""
    path.write_bytes(DATA * 64)
    mapped = MappedFile(path)
    mapped.check(0, mapped.size_bytes)
    os.truncate(path, mapped.size_bytes - PAGE)

    mapped.check(0, mapped.size_bytes - PAGE)
    with pytest.raises(
        TruncatedData, match="was truncated from 1048576 to 1044480 bytes"
    ):
        mapped.check(0, mapped.size_bytes)


def test_empty_file_is_refused(path):
    path.write_bytes(b"")

    with pytest.raises(TruncatedData, match="file is empty"):
        MappedFile(path)


def test_state_changes_when_the_file_is_modified(path):
    mapped = MappedFile(path)
    before = mapped.state()

    with path.open("r+b") as file:
        file.write(b"x")
    os.utime(path, ns=(0, mapped.modified_ns + 1))  # as if time had passed

    assert mapped.state() != before
