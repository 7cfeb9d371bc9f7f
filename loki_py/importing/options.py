"""The user's options for importing files, and the errors of decoders. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, tzinfo
from enum import StrEnum

from loki_py.errors import ValidationFailed

RATIO_MAX = 200
"""The default limit on the decompression ratio. Real logs reach 100 at most; a higher
ratio suggests a decompression bomb."""

DECODER_VERSION = 3
"""Raise it when a file may give other entries than before. Checkpoints count entries,
so those of another version are ignored."""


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
    W3C = "w3c"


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

    @property
    def has_zone(self) -> bool:
        """Whether the user has chosen the zone; UTC is the default of the feeder."""
        return self.zone not in {None, UTC}


class Unreadable(ValidationFailed):
    """A source cannot be imported, or not beyond this point; the message says why."""


class NotALog(Unreadable):
    """A source is binary. It is skipped, which is not a failure."""


class NoTimeFound(Unreadable):
    """A source has no timestamps. In a folder or an archive, it is skipped."""


class Contradiction(Unreadable):
    """A line does not fit what was detected; the message names it, and an option."""


class DecoderFailed(Unreadable):
    """A decoder raised an unexpected error, which is the cause of this one."""
