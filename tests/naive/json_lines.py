"""Read one line of JSON as leniently as Loki does: the reference for the kernels.

Numbers are kept as written, anything after the closing brace is ignored, and the
fields before an error are kept.
"""

import re
from itertools import count

OBJECT_OPEN = "Value looks like object, but can't find closing '}' symbol"
ARRAY_OPEN = "Value is array, but can't find closing ']' symbol"
STRING_OPEN = "Value is string, but can't find closing '\"' symbol"
MALFORMED = "Malformed JSON error"
UNKNOWN = "Unknown value type"
BAD_ESCAPE = "Encountered an invalid escape sequence in a string"
NOT_OBJECT = "expecting json object(6), but it is not"

DEPTH_MAX = 100

SPACE = re.compile(r"[ \t\r\n]*")
STRING = re.compile(r'"(?:[^"\\]|\\.)*+"', re.DOTALL)
TOKEN = re.compile(r"[^ \t\r\n,}\]]*")
ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|.)", re.DOTALL)
SHORT_ESCAPES = dict(zip('"\\/bfnrt', '"\\/\b\f\n\r\t', strict=True))
WHITE_SPACE = "".join(c for c in map(chr, range(0x3001)) if c.isspace()).translate(
    dict.fromkeys(range(0x1C, 0x20))
)
"""Go's white space; Python's also includes the four separators U+001C to U+001F."""


class ParseStopped(Exception):
    """A line is malformed; `details` is the text for `__error_details__`, or None."""

    def __init__(self, details=None):
        super().__init__(details)
        self.details = details


def label_name(key, prefix=""):
    """Return the label name for a key; `prefix` is the enclosing object's name."""
    name = re.sub(r"[^a-zA-Z0-9_]", "_", key.strip(WHITE_SPACE))
    if name and (prefix or name[0].isdigit()):
        return f"{prefix}_{name}"
    return prefix + name


def unescape(text, escapes=SHORT_ESCAPES, errors="strict"):
    """Return the string with escapes decoded, or None if an escape is invalid."""

    def meaning(match):
        return chr(int(match[1][1:], 16)) if len(match[1]) > 1 else escapes[match[1]]

    try:
        units = ESCAPE.sub(meaning, text).encode("utf-16-le", "surrogatepass")
        return units.decode("utf-16-le", errors)
    except KeyError, UnicodeDecodeError:
        return None


def label_value(text):
    return (unescape(text) or "").replace("\ufffd", " ")


def skip_space(text, at):
    return SPACE.match(text, at).end()


def block_end(text, at):
    """Return the end of an object or array; only brackets of its own kind count."""
    opening, closing = "{}" if text[at] == "{" else "[]"
    level = 0
    while at < len(text):
        if text[at] == '"':
            string = STRING.match(text, at)
            at = string.end() if string else len(text)
            continue
        level += (text[at] == opening) - (text[at] == closing)
        at += 1
        if level == 0:
            return at
    raise ParseStopped(OBJECT_OPEN if opening == "{" else ARRAY_OPEN)


def value_at(text, at, *, any_token=False):
    """Return the JSON text of the next value and its end position."""
    at = skip_space(text, at)
    if at == len(text):
        raise ParseStopped(MALFORMED)
    if text[at] in "{[":
        end = block_end(text, at)
        return text[at:end], end
    found = (STRING if text[at] == '"' else TOKEN).match(text, at)
    if found is None:
        raise ParseStopped(STRING_OPEN)
    is_known = text[at] in '"-0123456789' or found[0] in {"true", "false", "null"}
    if not is_known and not any_token:
        raise ParseStopped(UNKNOWN)
    return found[0], found.end()


def key_at(text, at):
    """Return the next key (None if it has an invalid escape) and its end position."""
    at = skip_space(text, at)
    if not text.startswith('"', at):
        raise ParseStopped(OBJECT_OPEN)
    found = STRING.match(text, at)
    if found is None:
        raise ParseStopped(MALFORMED)
    return unescape(found[0][1:-1]), found.end()


def after(symbol, text, at, error=MALFORMED):
    at = skip_space(text, at)
    if not text.startswith(symbol, at):
        raise ParseStopped(error)
    return at + 1


def before_more(text, at, error):
    at = skip_space(text, at)
    if at == len(text):
        raise ParseStopped(error)
    return at


def members(text):
    """Yield each key of an object with its value's JSON text; raise if malformed."""
    at = before_more(text, after("{", text, 0, OBJECT_OPEN), MALFORMED)
    while text[at] != "}":
        key, at = key_at(text, at)
        if key is None:
            raise ParseStopped(BAD_ESCAPE)
        value, at = value_at(text, after(":", text, at))
        yield key, value
        at = before_more(text, at, ARRAY_OPEN)
        if text[at] != "}":
            at = before_more(text, after(",", text, at, OBJECT_OPEN), ARRAY_OPEN)


def json_labels(text, objects_of=(), prefix="", depth=0):
    """Yield each scalar of an object, nested keys joined by `_`; raise at an error.

    Args:
        objects_of: label names; if given, a nested object is read only if its name is
            a prefix of one of these names.
    """
    for key, value in members(text):
        name = label_name(key, prefix)
        if value[0] == "{":
            is_read = not objects_of or any(one.startswith(name) for one in objects_of)
            if is_read and depth < DEPTH_MAX:
                yield from json_labels(value, objects_of, name, depth + 1)
        elif name and value[0] not in "[n":
            yield name, label_value(value[1:-1]) if value[0] == '"' else value


def packed_labels(line):
    """Return a JSON line's `_entry` and its other string members as labels.

    The result is (None, {}) if the line has no `_entry`.
    """
    if line and not line.startswith("{"):
        raise ParseStopped(NOT_OBJECT)
    entry, labels = None, {}
    for key, value in members(line or "{}"):
        if value[0] == '"' and key == "_entry":
            entry = unescape(value[1:-1])
            if entry is None:
                raise ParseStopped(BAD_ESCAPE)
        elif value[0] == '"' and label_name(key):
            labels[label_name(key)] = label_value(value[1:-1])
    return entry, {} if entry is None else labels


def value_of(text, path):
    """Return the value at a path, None if there is none; raise if it is malformed."""
    at = 0
    try:
        for step in path:
            at = position_of(text, at, step)
    except ParseStopped:
        return None
    value, _ = value_at(text, at)
    if value[0] in '"[':
        return label_value(value[1:-1] if value[0] == '"' else value)
    return "" if value == "null" else value


def position_of(text, at, step):
    """Return where a member's value or an element starts; raise if there is none."""
    at = after("[" if isinstance(step, int) else "{", text, at)
    for index in count():
        if isinstance(step, str):
            key, at = key_at(text, at)
            at = after(":", text, at)
            if key == step:
                break
        elif index == step:
            if text[before_more(text, at, None)] == "]":
                raise ParseStopped
            break
        _, at = value_at(text, at, any_token=True)
        at = after(",", text, at)
    return at


def json_extracted(line, paths):
    """Yield (name, value at its path or None) for all paths; then raise any error."""
    if not line:
        return
    if line[0] not in '{["':
        raise ParseStopped
    errors = []
    for name, path in paths.items():
        try:
            yield name, value_of(line, path)
        except ParseStopped as error:
            errors.append(error)
            yield name, None
    if errors:
        raise errors[0]
