"""The log levels, and the spellings and numbers that are recognized for each level.

Names that begin with `EXTENDED` belong to the rules that Loki does not have.
"""

import re
from collections.abc import Mapping
from typing import NamedTuple

_SPELLINGS = {
    "trace": ("trace", "trc"),
    "debug": ("debug", "dbg"),
    "info": ("info", "inf", "information"),
    "warn": ("warn", "wrn", "warning"),
    "error": ("error", "err"),
    "critical": ("critical",),
    "fatal": ("fatal",),
}

LEVELS = ("unknown", *_SPELLINGS)
UNKNOWN = 0
CODE_OF_VALUE = {
    word.encode(): LEVELS.index(level)
    for level, words in _SPELLINGS.items()
    for word in words
}
"""The level code for each lower-case value of a level field."""

CODE_OF_WORD = {
    word: CODE_OF_VALUE[word]
    for word in b"trace debug fatal critical error err warning warn info".split()
}
"""The words searched for in a line that has no level field."""

BEFORE_WORD = b" \t\n[({\"'=|"
"""A level word counts only after one of these bytes, or at the start of the line."""
AFTER_WORD = BEFORE_WORD + b"])}:,!"
"""A level word counts only before one of these bytes, or at the end of the line."""

_EXTENDED_SPELLINGS = {
    "trace": "trce verbose vrb finest finer v",
    "debug": "dbug fine d",
    "info": "informational notice note log i",
    "warn": "w",
    "error": "eror severe fail e",
    "critical": "crit alert",
    "fatal": "ftl emerg emergency panic dpanic f",
}
EXTENDED_CODE_OF_VALUE = CODE_OF_VALUE | {
    word.encode(): LEVELS.index(level)
    for level, words in _EXTENDED_SPELLINGS.items()
    for word in words.split()
}
EXTENDED_WORDS = tuple(
    word
    for word in EXTENDED_CODE_OF_VALUE
    if len(word) > 1 and word not in b"alert fail information log note".split()
)
"""The words that are a level near a line's start, if they are in capitals or colour.

Messages use the other spellings in capitals too, so those must be set off: `[alert]`.
"""

EXTENDED_FIELDS = ("levelname", "level_name", "loglevel", "log_level")
EXTENDED_JSON_FIELDS = (
    *EXTENDED_FIELDS, "level", "severity", "@level", "@l", "l", "s", "error_severity",
    "leveldisplayname", "entrytype",
)  # fmt: skip
"""Fields that hold a level if the configured ones do not; their case is ignored."""


class NumberScale(NamedTuple):
    """What numeric levels mean in one family of programs.

    The same number means different levels in different families: 4 is a warning in
    syslog, and information in Windows. So a scale applies only to records that have one
    of its `fields`, whose case is ignored.
    """

    fields: tuple[str, ...]
    levels: Mapping[int, str]


SYSLOG = NumberScale(
    ("facility", "syslog_facility", "short_message"),
    dict(
        enumerate(
            ["fatal", "critical", "critical", "error", "warn", "info", "info", "debug"]
        )
    ),
)
WINDOWS = NumberScale(
    ("providername", "providerguid", "logname"),
    dict(enumerate(["info", "critical", "error", "warn", "info", "trace"])),
)
PINO = NumberScale(
    ("msg", "hostname"),
    {10: "trace", 20: "debug", 30: "info", 40: "warn", 50: "error", 60: "fatal"},
)
EXTENDED_SCALES = (SYSLOG, WINDOWS, PINO)
"""The first scale that applies to a record and has its number wins."""

_SEVERITIES = ("trace", "debug", "info", "warn", "error", "fatal")
"""OpenTelemetry gives each of these levels four severity numbers, starting at 1."""

_INTEGER = re.compile(r"[+-]?[0-9]{1,18}")


def level_of_severity_number(value: str) -> str:
    """Return the level of an OpenTelemetry severity number."""
    if not _INTEGER.fullmatch(value):
        return "info"
    number = int(value)
    return _SEVERITIES[(number - 1) // 4] if 1 <= number <= 24 else "unknown"
