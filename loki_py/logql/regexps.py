"""Regular expressions: RE2, with Go's error messages."""

import re

import re2

from loki_py.logql.literals import TextInvalid

_PROGRAM_BYTES_MAX = 4 << 20
"""RE2's memory limit per expression; larger expressions fail within 25 ms."""

_EXPENSIVE_PROGRAM_BYTES_MAX = 16 << 10
_EXPENSIVE_CHARS_MAX = 1_000
"""An expression above WEIGHT_MAX is still compiled if it is at most this long.

It is compiled only to get RE2's error message, which takes up to 15 ms.
"""

_TOO_LARGE = "expression too large"

# Maps RE2's C++ error messages to Go's. Both quote the same part of the pattern, except
# for a lookbehind; `_message` handles that case.
_GO_REASONS = {
    "missing )": "missing closing )",
    "missing ]": "missing closing ]",
    "bad repetition operator": "invalid nested repetition operator",
    "no argument for repetition operator": "missing argument to repetition operator",
    "invalid repetition size": "invalid repeat count",
    "invalid named capture group": "invalid named capture",
    "invalid perl operator": "invalid or unsupported Perl syntax",
    "trailing \\": "trailing backslash at end of expression",
    "pattern too large - compile failed": _TOO_LARGE,
}
_NO_EXCERPT = {"trailing backslash at end of expression"}
_LOOKBEHIND = re.compile(r"\(\?<[=!]")
# Skips escapes and classes; captures only the names of groups.
_NAMED_GROUP = re.compile(r"\\.|\[\^?\]?(?:\\.|[^\]\\])*\]|\(\?P?<([^>]*)>", re.DOTALL)


def compile_regexp(pattern: str) -> re2._Regexp:
    """Return the compiled pattern; matching takes time linear in the text.

    Raises: TextInvalid.
    """
    if weight_of(pattern) > WEIGHT_MAX:
        if len(pattern) <= _EXPENSIVE_CHARS_MAX:
            # With little memory, RE2 quickly reports a syntax error or "too large".
            _compiled(pattern, program_bytes_max=_EXPENSIVE_PROGRAM_BYTES_MAX)
        raise TextInvalid(f"error parsing regexp: {_TOO_LARGE}: ``")
    return _compiled(pattern, program_bytes_max=_PROGRAM_BYTES_MAX)


def _compiled(pattern: str, *, program_bytes_max: int) -> re2._Regexp:
    options = re2.Options()
    options.log_errors = False
    options.max_mem = program_bytes_max
    try:
        return re2.compile(pattern, options)
    except re2.error as error:
        raise TextInvalid(_message(pattern, error)) from None


def group_names(pattern: str) -> list[str]:
    """Return the names of the pattern's groups in order, repeats included."""
    return [name for name in _NAMED_GROUP.findall(pattern) if name]


def _message(pattern: str, error: Exception) -> str:
    raw = error.args[0]
    text = raw.decode(errors="replace") if isinstance(raw, bytes) else str(raw)
    reason, _, excerpt = text.partition(": ")
    reason = _GO_REASONS.get(reason, reason)
    lookbehind = _LOOKBEHIND.search(pattern)
    if lookbehind and excerpt == lookbehind.group():
        # Go reads `(?<` as the start of a named group.
        rest = pattern[lookbehind.start() :]
        head, bracket, _ = rest.partition(">")
        reason, excerpt = "invalid named capture", head + bracket
    suffix = "``" if reason in _NO_EXCERPT else f"`{excerpt}`"
    return f"error parsing regexp: {reason}: {suffix}"


WEIGHT_MAX = 262_144
"""The maximum total weight (see `weight_of`) of a query's regular expressions.

Compiling that much takes 20 ms on a slow core.
"""

_DOT = 16
"""The weight of `.`, which must match every UTF-8 form of a character."""

_CLASS = 2_000
"""The weight of a Unicode class such as `\\pL`."""

_REPEATED_MAX = 1_000
"""The maximum repetition count that RE2 accepts."""

# Matches a Unicode class with an optional `{n,m}`, or any other `{n,m}` repetition.
_COSTLY = re.compile(
    r"\\[pP](?:\{\^?\w{0,40}\}|\w)(\{(?P<of_class>\d{1,4})(?:,(?P<to>\d{0,4}))?\})?"
    r"|(?P<group>\))?\{(?P<least>\d{1,4})(?:,(?P<most>\d{0,4}))?\}"
)


def weight_of(pattern: str) -> int:
    """Estimate from its text an upper bound on the pattern's instruction count.

    Stops reading once the weight exceeds WEIGHT_MAX.

    RE2 unrolls repetitions, and a Unicode class has hundreds of ranges, so a few bytes
    can take a second to compile and block the event loop.
    """
    weight = len(pattern) + _DOT * pattern.count(".")
    copies = 1
    for found in _COSTLY.finditer(pattern):
        if found["least"] is None:
            weight += _CLASS * _count(found["of_class"], found["to"])
        elif found["group"] is None:
            weight += _count(found["least"], found["most"])
        elif copies < _REPEATED_MAX:
            # Groups may be nested, and then their copies multiply.
            copies *= _count(found["least"], found["most"])
        if weight > WEIGHT_MAX:
            break
    return weight * min(copies, _REPEATED_MAX)


def _count(least: str | None, most: str | None) -> int:
    return max(1, int(least or 1), int(most or 1))
