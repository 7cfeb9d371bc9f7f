"""The `regexp` and `pattern` parsers, for one line."""

import re

import re2


def regexp_labels(line, pattern):
    """Yield the named groups of the leftmost match."""
    compiled = re2.compile(pattern)
    found = compiled.search(line)
    if found is not None:
        for name in compiled.groupindex:
            yield name, found.group(name) or ""


PATTERN_PART = re.compile(r"<([a-zA-Z_][a-zA-Z0-9_]*)>")


def pattern_labels(line, pattern):
    """Yield captures; each extends to the next literal or to the end of the line."""
    first, *rest = PATTERN_PART.split(pattern)
    if not line.startswith(first) or not line:
        return
    line = line[len(first) :]
    for name, literal in zip(rest[::2], rest[1::2], strict=True):
        value, found, left = line.partition(literal) if literal else (line, "", "")
        if name != "_":
            yield name, value
        if not found:
            return
        line = left


def pattern_covers(line, pattern):
    """Return whether a pattern of literals and `<_>` describes the whole line."""
    first, *rest = pattern.split("<_>")
    if not pattern or not line:
        return line == pattern
    if not line.startswith(first):
        return False
    line = line[len(first) :]
    for literal in rest:
        if not literal:
            return bool(line)  # the last `<_>` takes what is left
        before, found, line = line.partition(literal)
        if not found or not before:
            return False
    return not line
