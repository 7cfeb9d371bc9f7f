"""Unpack a source, and decode it as one file or as an archive of files. Blocking."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import PurePath

import polars as pl

from loki_py.errors import LokiError
from loki_py.importing import archives, docker
from loki_py.importing.archives import Member
from loki_py.importing.content import Content, entries_of
from loki_py.importing.notes import Notes, Skip
from loki_py.importing.options import (
    Contradiction,
    DecoderFailed,
    FileOptions,
    NotALog,
    NoTimeFound,
    Unreadable,
)
from loki_py.importing.sources import Source
from loki_py.importing.unpacking import RatioLimit, TooCompressed, chunks_of, reads_of
from loki_py.model.batch import EntryBatch


def batches_of(
    source: Source, options: FileOptions, notes: Notes
) -> Iterator[EntryBatch]:
    """Yield the entries of a source; decoding is deterministic.

    Afterwards, `notes.lines` accounts for every line that was read.

    Raises:
        NotALog: it is binary, or was found in a folder and has no times.
        Unreadable, OSError: after the entries that could be read.
    """
    with _failures_as_unreadable(), closing(source.open()) as file:
        limit = RatioLimit(notes, options.ratio_max)
        content = Content.of(chunks_of(reads_of(file, notes), notes, limit))
        if file.seekable() and "compression" not in notes.recognized:
            content = replace(content, file=file)
        if archives.is_tar(content.head):
            notes.recognized["archive"] = "tar"
            members = archives.tar_members(content.chunks)
            yield from _of_members(source, members, options, notes)
        elif archives.is_zip(content.head):
            notes.recognized["archive"] = "zip"
            with content.seekable() as archive:
                members = archives.zip_members(
                    archive, options.zone, source.modified_ns
                )
                yield from _of_members(source, members, options, notes)
        else:
            yield from _of_file(source, content, options, notes)


@contextmanager
def _failures_as_unreadable() -> Iterator[None]:
    """Let input that a decoder or a library does not expect fail only its own file."""
    try:
        yield
    except LokiError, OSError:
        raise
    except (Exception, pl.exceptions.PanicException) as error:
        raise DecoderFailed(f"decoding failed: {error!r}") from error


def _of_file(
    source: Source, content: Content, options: FileOptions, notes: Notes
) -> Iterator[EntryBatch]:
    entries_before = notes.lines.entries
    try:
        with _failures_as_unreadable():
            yield from entries_of(source, content, options, notes)
    except (Unreadable, OSError) as error:
        notes.lines.skipped[Skip.SOURCE_STOPPED] += notes.lines.undecided
        if isinstance(error, NoTimeFound) and source.is_in_folder:
            raise NotALog(str(error)) from None
        if isinstance(error, Contradiction) and (
            count := notes.lines.entries - entries_before
        ):
            raise Contradiction(
                f"{error}. Only its first {count} entries were imported"
            ) from None
        raise


def _of_members(
    source: Source, members: Iterator[Member], options: FileOptions, notes: Notes
) -> Iterator[EntryBatch]:
    """Decode an archive like a folder: a file that fails does not stop the others."""
    limit, skipped_count = RatioLimit(notes, options.ratio_max), 0
    for member in members:
        notes.read_bytes = max(
            notes.read_bytes, min(member.end_bytes, source.size_bytes)
        )
        if member.is_hidden or docker.is_setting(PurePath(member.name)):
            continue
        notes.member, notes.unit = member.name, "line"
        name = f"{source.name}/{member.name}"
        own = replace(
            source,
            name=name,
            modified_ns=member.modified_ns,
            is_in_folder=True,
            is_live=False,
        )
        try:
            content = Content.of(chunks_of(member.chunks(), notes, limit))
            yield from _of_file(own, content, options, notes)
        except NotALog as error:
            notes.warn(f"skipped: {error}")
            skipped_count += 1
        except TooCompressed:
            raise
        except Unreadable as error:
            notes.fail(str(error))
        notes.member = ""
    if skipped_count and not notes.lines.entries and not notes.problems:
        raise NotALog("none of its files is a log with times")
