"""The log levels, and the spellings that are recognized for each level."""

import re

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

_SEVERITIES = ("trace", "debug", "info", "warn", "error", "fatal")
"""OpenTelemetry gives each of these levels four severity numbers, starting at 1."""

_INTEGER = re.compile(r"[+-]?[0-9]{1,18}")


def normalised_level(value: str) -> str:
    """Return Loki's name for a level; the value itself if it is not a known level."""
    code = CODE_OF_VALUE.get(value.lower().encode())
    return value if code is None else LEVELS[code]


def level_of_severity_number(value: str) -> str:
    """Return the level of an OpenTelemetry severity number."""
    if not _INTEGER.fullmatch(value):
        return "info"
    number = int(value)
    return _SEVERITIES[(number - 1) // 4] if 1 <= number <= 24 else "unknown"
