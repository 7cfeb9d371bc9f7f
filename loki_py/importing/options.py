"""The user's options for importing files, and a decoder's notes on a file. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, tzinfo
from enum import StrEnum

from loki_py.errors import ValidationFailed

RATIO_MAX = 200
"""The default limit on the decompression ratio. Real logs reach 100 at most; a higher
ratio suggests a decompression bomb."""

PROBLEMS_MAX = 10
"""Maximum problems, and warnings, reported per source; further ones are dropped."""


class Format(StrEnum):
    AUTO = "auto"
    TEXT = "text"
    LOGFMT = "logfmt"
    JSON = "json"
    CSV = "csv"
    PARQUET = "parquet"
    OTLP = "otlp"
    DOCKER = "docker"
    CRI = "cri"
    JOURNAL = "journal"


class DateOrder(StrEnum):
    AUTO = "auto"
    DMY = "dmy"
    MDY = "mdy"
    YMD = "ymd"


@dataclass(frozen=True, slots=True)
class FileOptions:
    """Overrides of auto-detection; each field is an option of `import files`.

    Attributes:
        labels: added to all entries; an empty value removes a label.
        zone: the time zone of times without an offset; None means the machine's zone.
        year: the year of the first line, if timestamps lack one; 0 infers it from the
            file's mtime.
        time_regex: finds the time in a line: its first group, or the whole match.
        time_format: for strptime, or `file` for the file's mtime.
        joins_lines: whether stack traces stay with their first line.
        ratio_max: the maximum decompression ratio; 0 for no limit.
    """

    labels: Mapping[str, str] = field(default_factory=dict)
    format: Format = Format.AUTO
    encoding: str = ""
    zone: tzinfo | None = UTC
    year: int = 0
    date_order: DateOrder = DateOrder.AUTO
    time_field: str = ""
    time_regex: str = ""
    time_format: str = ""
    level_field: str = ""
    message_field: str = ""
    delimiter: str = ""
    joins_lines: bool = True
    ratio_max: int = RATIO_MAX


class Unreadable(ValidationFailed):
    """A source cannot be imported, or not beyond this point; the message says why."""


class NotALog(Unreadable):
    """A source is binary. It is skipped, which is not a failure."""


@dataclass(slots=True)
class Notes:
    """What a decoder reports about its source.

    Attributes:
        recognized: what the decoder detected, such as format and time; shown by a dry
            run.
        read_bytes: bytes read from the source, before decompression.
        skipped: entries that were left out.
        problems: error messages; any of them makes the import fail at the end.
        warnings: about data that was imported, but perhaps not as intended.
    """

    recognized: dict[str, str] = field(default_factory=dict)
    read_bytes: int = 0
    skipped: int = 0
    problems: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def skip(self, count: int, why: str) -> None:
        self.skipped += count
        if len(self.problems) < PROBLEMS_MAX:
            self.problems.append(why)

    def warn(self, message: str) -> None:
        if message not in self.warnings and len(self.warnings) < PROBLEMS_MAX:
            self.warnings.append(message)
