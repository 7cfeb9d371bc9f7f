"""Archives are read like folders, within the limits on unpacking."""

import gzip
import io
import tarfile
import zipfile
from datetime import UTC, datetime

import pytest
from fakes.imports import decoded, ns

from loki_py.importing import archives, unpacking
from loki_py.importing.notes import Notes
from loki_py.importing.options import NotALog, Unreadable

CHANGED = datetime(2021, 11, 15, tzinfo=UTC)
LINE = b"Nov 14 22:13:20 host x\n"


def as_zip(files, method=zipfile.ZIP_DEFLATED):
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w") as archive:
        for name, content in files.items():
            archive.writestr(
                zipfile.ZipInfo(name, CHANGED.timetuple()[:6]), content, method
            )
    return data.getvalue()


def as_tar(files, mode="w"):
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode=mode) as archive:
        for name, content in files.items():
            info = tarfile.TarInfo(name)
            info.size, info.mtime = len(content), CHANGED.timestamp()
            archive.addfile(info, io.BytesIO(content))
    return data.getvalue()


def as_tar_gz(files):
    return as_tar(files, "w:gz")


def as_zip_gz(files):
    return gzip.compress(as_zip(files))


@pytest.mark.parametrize("pack", [as_zip, as_zip_gz, as_tar, as_tar_gz])
def test_each_file_of_an_archive_is_a_stream_with_its_own_name_and_year(pack):
    files = {
        "./log/syslog.2.gz": gzip.compress(LINE),
        "README": b"no time\n",
        "__MACOSX/._a.log": LINE,
        "0f/config.v2.json": LINE,
        "inner.zip": as_zip({"a.log": LINE}),
        "cut.gz": gzip.compress(LINE)[:12],
        "../auth.log": LINE,
    }
    notes = Notes()

    found = decoded(pack(files), name="/a", notes=notes)

    assert [(labels, time) for labels, time, *_ in found] == [
        ({"filename": name, "service_name": service}, ns("2021-11-14T22:13:20"))
        for name, service in [("/a/log/syslog.2.gz", "syslog"), ("/a/auth.log", "auth")]
    ]
    assert [each.split(": ")[:2] for each in notes.warnings] == [
        ["README", "skipped"],
        ["inner.zip", "skipped"],
    ]
    assert notes.problems == ["cut.gz: its gzip data is cut off"]


@pytest.mark.parametrize("pack", [as_zip, as_tar, as_tar_gz])
def test_limit_on_unpacking_covers_all_files_of_an_archive_together(monkeypatch, pack):
    monkeypatch.setattr(unpacking, "RATIO_FROM_BYTES", 1 << 20)
    member = gzip.compress(bytes(range(32)) * 25_000)

    with pytest.raises(Unreadable, match="decompression bomb"):
        decoded(pack({f"{n}.gz": member for n in range(9)}), ratio_max=20)


@pytest.mark.parametrize("pack", [as_zip, as_tar])
def test_archive_with_too_many_files_is_refused(monkeypatch, pack):
    monkeypatch.setattr(archives, "MEMBERS_MAX", 1)

    with pytest.raises(Unreadable, match="more than 1 files"):
        decoded(pack({"a": b"", "b": b""}))


def test_tar_header_is_not_read_beyond_its_limit(monkeypatch):
    monkeypatch.setattr(archives, "HEADER_BYTES_MAX", 20_000)

    with pytest.raises(Unreadable, match="header is longer"):
        decoded(as_tar({"a" * 100_000: LINE}))


@pytest.mark.parametrize(
    "data",
    [
        as_zip({"a": LINE})[:-30],
        as_tar({"a": LINE, "b": LINE})[:2_048],
        as_tar({"a": LINE, "b": LINE}).replace(b"b\0\0\0", b"c\0\0\0"),
    ],
    ids=["cut zip", "tar cut between files", "damaged tar header"],
)
def test_damaged_archive_is_reported(data):
    with pytest.raises(Unreadable, match="damaged or cut off"):
        decoded(data)


def test_zip_member_whose_unpacking_cannot_be_limited_is_reported():
    notes = Notes()

    assert decoded(as_zip({"a": LINE}, zipfile.ZIP_BZIP2), notes=notes) == []
    assert notes.problems == [
        "a: it is not compressed with deflate; unpack the archive first"
    ]


@pytest.mark.parametrize("name", ["[Content_Types].xml", "README"])
def test_spreadsheet_or_archive_without_logs_is_skipped(name):
    with pytest.raises(NotALog):
        decoded(as_zip({name: b"no time"}))


def test_zip_name_in_utf8_is_read_without_the_flag_for_it():
    [(labels, *_)] = decoded(
        as_zip({"__.log": LINE}).replace(b"__.log", "ü.log".encode())
    )

    assert labels["service_name"] == "ü"
