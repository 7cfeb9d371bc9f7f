"""Choose the decoder for a file's lines from its first ones, and run it."""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import chain

import numpy as np
import polars as pl

from loki_py.base.time_units import DAY_NS, MINUTE_NS
from loki_py.importing.formats import containers, pushed_lines, w3c
from loki_py.importing.formats.boundaries import Boundaries
from loki_py.importing.formats.context import (
    Decoder,
    FileContext,
    decoded,
    no_time_found,
)
from loki_py.importing.formats.log_lines import (
    MatchedLines,
    MixedLines,
    UntimedLines,
    matches_of,
)
from loki_py.importing.formats.places import CLOCK, Place, clock_places, first_times
from loki_py.importing.formats.record_times import (
    JSON,
    LOGFMT,
    RecordSyntax,
    RecordTimes,
)
from loki_py.importing.formats.text_layout import DISTINCT_FORMATS, layout_of
from loki_py.importing.formats.text_times import TextTimes
from loki_py.importing.notes import Notes, Skip
from loki_py.importing.options import Format, NoTimeFound, Unreadable
from loki_py.importing.times.file_times import (
    FILE_TIME,
    SAMPLE_ROWS,
    UNIX_TIME_LAYOUT,
    FieldReader,
    format_of_field,
)
from loki_py.importing.times.formats import HINT, SEARCH_CHARS

SAMPLE_BYTES_MAX = 4 << 20
"""The sample ends here, even if it has fewer than SAMPLE_ROWS lines."""

_RECORD_CLOCKS_MAX = 5
"""A JSON line with more times, none of which is a field, holds several entries."""

_RECORDS = {Format.JSON: JSON, Format.LOGFMT: LOGFMT}


def frames_of(
    batches: Iterable[pl.DataFrame], file: FileContext
) -> Iterator[pl.DataFrame]:
    """Yield the rows of the batches of `lines.lines_of`.

    Raises: NoTimeFound, Contradiction; any error of `batches`.
    """
    rest = iter(batches)
    decoder, sample, first = _sampled(rest, file)
    if sample.is_empty():
        yield from first
        return
    if file.is_pushed and not _is_log(sample, file):
        yield from pushed_lines.frames_of(chain(first, rest), file)
        return
    decoder = decoder or _decoder_of(sample["line"], file)
    last_ns = None
    for frame in decoded(chain(first, rest), decoder, file):
        if frame.is_empty():
            yield frame
            continue
        # A line without a timestamp inherits the previous line's. Lines before the
        # first timestamp get that first timestamp.
        times = frame["time"].forward_fill()
        if (last_ns := last_ns or times.drop_nulls().first()) is None:
            raise no_time_found()
        own = frame.with_columns(time=times.fill_null(last_ns))
        last_ns = own["time"][-1]
        yield own if file.options.joins_lines else own.with_columns(continues=False)


@dataclass(slots=True)
class _Provisional:
    """A `Decoder` for a pipe that chooses anew until it has seen a whole sample.

    A pipe's first line may be a banner, with a date that is not its time.
    """

    current: MixedLines
    sample: pl.Series

    def is_decided(self, batch: pl.DataFrame) -> bool:
        return self.current.is_decided(batch)

    def decode(self, batch: pl.DataFrame) -> pl.DataFrame:
        if len(self.sample) < SAMPLE_ROWS:
            self.sample = pl.concat([self.sample, batch["line"]])
            with suppress(NoTimeFound):
                chosen = _decoder_of(self.sample, self.current.file)
                if isinstance(chosen, MixedLines):
                    self.current = replace(chosen, boundaries=self.current.boundaries)
        return self.current.decode(batch)


def _sampled(
    batches: Iterator[pl.DataFrame], file: FileContext
) -> tuple[Decoder | None, pl.DataFrame, Iterator[pl.DataFrame]]:
    """Read a sample, which is empty if all is blank.

    Returns: a pipe's decoder, if that ended the sample; the sample; and an iterator
    that yields it again, and raises the error that ended it.
    """
    sample, error = pl.DataFrame(), None
    try:
        for batch in filter(len, batches):
            if sample.is_empty() and not batch["line"].str.contains(r"\S").any():
                file.notes.lines.skipped[Skip.EMPTY] += len(batch)
                continue
            sample = pl.concat([sample, batch]) if len(sample) else batch
            rows = int(sample["line"].str.contains(r"\S").sum())
            if rows >= SAMPLE_ROWS or sample.estimated_size() >= SAMPLE_BYTES_MAX:
                break
            # A pipe may stay quiet for hours, so begin as soon as it has shown a time.
            if file.is_live and (decoder := _pipe_decoder_of(sample["line"], file)):
                return decoder, sample, iter([sample])
    except (Unreadable, OSError) as raised:
        error = raised

    def again() -> Iterator[pl.DataFrame]:
        yield from filter(len, [sample])
        if error:
            raise error

    return None, sample, again()


def _is_log(sample: pl.DataFrame, file: FileContext) -> bool:
    """Return whether the body of a push is read like a file."""
    lines = sample["line"].filter(sample["line"].str.contains(r"\S"))
    return (
        pushed_lines.is_log(sample, file)
        or _format_of(lines.head(SAMPLE_ROWS), file) not in {Format.TEXT, *_RECORDS}
        or (len(lines) > 1 and _has_recent_times(sample.head(SAMPLE_ROWS), file))
    )


def _has_recent_times(sample: pl.DataFrame, file: FileContext) -> bool:
    """Return whether most lines have a time of the last day, and nothing is in doubt.

    Such times are the lines' own even in an unusual field or place.
    """
    if not sample["line"].str.contains(HINT).any():
        return False
    trial = FileContext.of(file.options, Notes(), file.times.context.modified_ns)
    try:
        times = _decoder_of(sample["line"], trial).decode(sample)["time"].drop_nulls()
    except Unreadable:
        return False
    are_recent = (file.modified_ns - times).is_between(-MINUTE_NS, DAY_NS).all()
    return are_recent and 2 * len(times) > len(sample) and not trial.notes.warnings


def _pipe_decoder_of(lines: pl.Series, file: FileContext) -> Decoder | None:
    try:
        decoder = _decoder_of(lines, file)
    except NoTimeFound:
        return None
    if isinstance(decoder, MixedLines):
        return _Provisional(decoder, lines.clear())
    return decoder


def _decoder_of(lines: pl.Series, file: FileContext) -> Decoder:
    options, sample = file.options, lines.filter(lines.str.contains(r"\S"))
    kind = options.format
    if kind is Format.AUTO:
        kind = _format_of(sample.head(SAMPLE_ROWS), file)
    file.notes.recognized["format"] = kind
    if kind in containers.PATTERNS:
        return containers.ContainerLines(file, kind)
    if options.time_format == FILE_TIME:
        return UntimedLines(file)
    if kind is Format.W3C:
        return w3c.NamedColumns(file, None if sample[0].startswith("#") else sample[0])
    if kind in _RECORDS and (decoder := _records_decoder(_RECORDS[kind], sample, file)):
        return decoder
    if options.time_regex or options.time_format not in {"", UNIX_TIME_LAYOUT}:
        return _matching_decoder(sample, file)
    is_document = kind is Format.JSON and len(sample) == 1
    if is_document and sample.str.count_matches(CLOCK)[0] > _RECORD_CLOCKS_MAX:
        raise Unreadable("it is one JSON document, in which no records were found")
    return _text_decoder(lines.str.head(SEARCH_CHARS), file, kind)


def _format_of(sample: pl.Series, file: FileContext) -> Format:
    def count_of(pattern: str) -> int:
        return int(sample.str.contains(pattern).sum())

    for kind, pattern in containers.PATTERNS.items():
        if count_of(pattern) > len(sample) / 2:
            return kind
    if file.options.time_regex:
        return Format.TEXT
    if w3c.has_fields_directive(sample) or w3c.has_names_line(sample, file):
        return Format.W3C
    # The most common kind of line wins, even without a majority: most lines may belong
    # to stack traces between the records.
    counts = {kind: count_of(syntax.pattern) for kind, syntax in _RECORDS.items()}
    if not any(counts.values()):
        return Format.TEXT
    counts = {Format.TEXT: timed_count(sample), **counts}
    return max(counts, key=counts.__getitem__)


def timed_count(lines: pl.Series) -> int:
    """Return how many lines begin with a time, perhaps after a level or the like."""
    is_text = ~lines.str.contains(
        "|".join(syntax.pattern for syntax in _RECORDS.values())
    )
    heads, rows = lines.str.head(SEARCH_CHARS), np.flatnonzero(is_text.to_numpy())
    stamps = first_times(heads, rows, DISTINCT_FORMATS)
    return int(((stamps["place"] <= Place.AFTER_FIELDS) & ~stamps["is_indented"]).sum())


def _records_decoder(
    syntax: RecordSyntax, sample: pl.Series, file: FileContext
) -> Decoder | None:
    records = sample.filter(sample.str.contains(syntax.pattern))
    main = RecordTimes.of(syntax, records if len(records) else sample, file)
    if main is None:
        return None
    others = [
        RecordTimes(file, each) for each in _RECORDS.values() if each is not syntax
    ]
    return MixedLines(file, TextTimes(file, None), [main, *others], Boundaries(file))


def _matching_decoder(sample: pl.Series, file: FileContext) -> Decoder:
    options = file.options
    texts = matches_of(sample, options.time_regex).drop_nulls().head(SAMPLE_ROWS)
    if texts.is_empty():
        raise NoTimeFound("--time-regex matches none of its first lines")
    if not (found := format_of_field(texts, file.times.field_formats)):
        option = "--time-format" if options.time_format else "a known time format"
        raise NoTimeFound(f"{texts[0][:SEARCH_CHARS]!r} does not match {option}")
    reader = FieldReader(file.times, "the match", found[0], is_whole=False)
    return MatchedLines(file, reader, Boundaries(file))


def _text_decoder(heads: pl.Series, file: FileContext, kind: Format) -> Decoder:
    """Return the decoder for text, or for records of `kind` that have no time field."""
    is_json = kind is Format.JSON
    # Stack traces may fill the first lines.
    layout = layout_of(heads.head(SAMPLE_ROWS))
    if layout is None and len(heads) > SAMPLE_ROWS:
        layout = layout_of(heads)
    if layout is None or (is_json and not layout.form.is_distinct):
        if len(rows := np.flatnonzero(clock_places(heads) <= Place.AFTER_NAME)):
            raise no_time_found(
                f"{file.notes.unit} {rows[0] + 1} has a time of day, but no date that "
                "can be read"
            )
        raise no_time_found()
    if doubt := layout.doubt or ("it is not a field's value" if is_json else ""):
        file.notes.warn(
            f"the time like {layout.form.example} may not be that of the entries: "
            f"{doubt}; --time-regex names another"
        )
    records = [RecordTimes(file, each) for each in _RECORDS.values()]
    text = TextTimes(file, layout)
    if layout.offset_s is not None:
        text.main_reader.zones.stated_s.add(layout.offset_s)
    return MixedLines(file, text, records, Boundaries(file))
