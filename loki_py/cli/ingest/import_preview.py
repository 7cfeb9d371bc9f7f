"""`import files --dry-run`: decode the sources, and print what an import would find."""

from collections import deque
from collections.abc import Iterator, Sequence

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.cli.terminal import shown
from loki_py.config.limits import Limits
from loki_py.distributor.enrich.level_words import LEVELS, UNKNOWN
from loki_py.distributor.enrich.levels import detector_of
from loki_py.importing.notes import Notes
from loki_py.importing.options import NotALog, Unreadable
from loki_py.importing.pipeline import ImportItem
from loki_py.model.batch import EntryBatch

ENTRIES_SHOWN = 3
CHARS_SHOWN = 300


def preview(items: Sequence[ImportItem]) -> int:
    """Print each item's format, first entries and messages; return the exit status."""
    status = 0
    for item in items:
        notes = Notes()
        print(shown(item.name), flush=True)
        for line in _lines_about(item, notes):
            print(shown(f"  {line}"), flush=True)
        status |= bool(notes.problems)
    return status


def _lines_about(item: ImportItem, notes: Notes) -> Iterator[str]:
    try:
        batches = iter(item.batches(notes))
        yield from _first_entries(batches, notes, is_live=item.is_live)
        # Later lines may contradict what the first ones suggest.
        if not item.is_live:
            deque(batches, maxlen=0)
            yield f"lines: {notes.lines}"
    except NotALog as error:
        notes.warn(f"skipped: {error}")
    except (Unreadable, OSError) as error:
        notes.fail(str(error))
    yield from notes.messages.values()


def _first_entries(
    batches: Iterator[EntryBatch], notes: Notes, *, is_live: bool
) -> Iterator[str]:
    left = ENTRIES_SHOWN
    for batch in batches:
        if left == ENTRIES_SHOWN:
            yield from (
                f"{topic}: {value}" for topic, value in notes.recognized.items()
            )
            yield f"labels: {batch.streams[batch.stream[0]]}"
        yield from _printed(batch.slice(0, min(left, len(batch))))
        left -= len(batch)
        if left <= 0 or is_live:
            return
    if left == ENTRIES_SHOWN:
        yield "no entries"


def _printed(batch: EntryBatch) -> Iterator[str]:
    """Yield the entries, with the levels that a default store gives them."""
    assert batch.line is not None
    detector = detector_of(Limits())
    stated = batch.metadata.get("detected_level")
    for row, found in enumerate(detector.levels_of(batch.line).to_pylist()):
        level = (stated is not None and stated[row].as_py()) or found
        when = print_time(int(batch.timestamp_ns[row]), fraction=True)
        text = batch.line[row].as_py()[:CHARS_SHOWN].replace("\n", "\n      ")
        yield f"  {when} {'' if level == LEVELS[UNKNOWN] else f'[{level}] '}{text}"
