"""Read one line of logfmt as leniently as Loki does: the reference for the kernel."""

import re

from naive.json_lines import SHORT_ESCAPES, STRING, ParseStopped, label_name, unescape

SPACE = re.compile(r"[\x00-\x20]*")
WORD = re.compile(r'[^\x00-\x20="]*')
UP_TO_SPACE = re.compile(r"[^\x00-\x20]*")


class Malformed(ParseStopped):
    """A pair is malformed at `at`; a lenient reader continues at `resume`."""

    def __init__(self, line, at, what, resume=None):
        position = len(line[:at].encode()) + 1
        super().__init__(f"logfmt syntax error at pos {position} : {what}")
        self.resume = resume or UP_TO_SPACE.match(line, at).end()


def pair_at(line, at):
    """Return a key, its value and where the pair ends."""
    key = WORD.match(line, at)[0]
    at += len(key)
    if not key or line.startswith('"', at):
        raise Malformed(line, at, f"unexpected '{line[at]}'")
    if "\ufffd" in key:
        raise Malformed(line, at, "invalid key")
    if not line.startswith("=", at):
        return key, "", at
    if line.startswith('="', at):
        return key, *quoted_at(line, at + 1)
    value = WORD.match(line, at + 1)
    if line.startswith(("=", '"'), value.end()):
        raise Malformed(line, value.end(), f"unexpected '{line[value.end()]}'")
    return key, value[0], value.end()


def quoted_at(line, at):
    quoted = STRING.match(line, at)
    if quoted is None:
        raise Malformed(line, len(line), "unterminated quoted value")
    value = unescape(quoted[0][1:-1], {**SHORT_ESCAPES, "'": "'"}, "replace")
    if value is None:
        raise Malformed(line, quoted.end(), "invalid quoted value", quoted.end())
    return value, quoted.end()


def pairs(line, *, strict):
    """Yield (label name, value); a malformed pair is skipped, or raised if `strict`."""
    at = 0
    while (at := SPACE.match(line, at).end()) < len(line):
        try:
            key, value, at = pair_at(line, at)
        except Malformed as error:
            if strict:
                raise
            at = error.resume
        else:
            if label_name(key):
                yield label_name(key), value


def logfmt_labels(line, *, strict=False, keep_empty=False):
    for name, value in pairs(line, strict=strict):
        if value or keep_empty:
            yield name, value.replace("\ufffd", " ")


def logfmt_extracted(line, keys, *, strict=False):
    """Yield (name, last value of its key or None); then raise any parse error."""
    found, errors = {}, []
    try:
        for key, value in pairs(line, strict=strict):
            found[key] = "" if "\ufffd" in value else value
    except ParseStopped as error:
        errors.append(error)
    for name, key in keys.items():
        yield name, found.get(key)
    if errors:
        raise errors[0]
