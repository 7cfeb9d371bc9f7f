"""Name the mistake in a refused push, after Loki's own message. Pure.

Loki's messages are those of its decoders, and often point elsewhere: JSON with a wrong
`Content-Type` is "snappy: corrupt input". This code runs only for bodies that fail.
"""

import codecs
import re

from loki_py.errors import ValidationFailed

PUSH_PATH = "/loki/api/v1/push"
LEGACY_PATH = "/api/prom/push"
LINES_PATH = "/loki/api/v1/lines"
OTLP_PATH = "/otlp/v1/logs"

START_BYTES = 4_096
"""How much of a body decides whether it is text, and of which kind."""

CONTEXT_BYTES = 30
"""How much of malformed JSON an error quotes on each side of the mistake."""

_FORM = '{"streams": [{"stream": {"name": "value"}, "values": [["ns", "line"]]}]}'
_MAGIC_NUMBERS = {b"\x1f\x8b": "gzip", b"\x28\xb5\x2f\xfd": "zstd"}
_FIRST_FIELD = b"\x0a"  # the tag of OTLP's `resource_logs`
_MARKS = codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE
_BINARY = re.compile(rb"[\x00-\x08\x0e-\x1a\x1c-\x1f]")
_RECORD = re.compile(rb'(?:\xef\xbb\xbf)?\s*(?:\[\s*)?\{\s*"')
_FILE_NAME = re.compile(rb"@?[\w./-]+\.(?:json|jsonl|gz|pb)")
_MULTIPART = re.compile(rb"--.*\r\nContent-Disposition:", re.IGNORECASE)
_ENTRIES = re.compile(
    rb""" "(?=
        (?i:values|entries)" \s*:\s* \[\s* [\[{]
      | \w{1,40}" \s*:\s* \[\s* (?: \[\s*(?:"\d|\d+\s*,\s*") | \{\s*"(?:ts|line)" )
      | (?i:value|entry)" \s*:\s* \[\s* "\d
    ) (?!streams")(\w+)""",
    re.VERBOSE,
)
"""A key whose name or first item shows that its array holds entries."""

_OFFSET = re.compile(r"\(byte (\d+)\)")
_OTLP = re.compile(rb'\s*\{\s*"resource_?(?i:logs|spans|metrics)"')

TIMESTAMP = "a timestamp is a string of Unix nanoseconds, as from date +%s%N"
PROTO_TIMESTAMP = "its field seconds takes Unix seconds, and nanos the rest"
ROUTES = f"distributors take Loki's pushes at {PUSH_PATH}, and OTLP at {OTLP_PATH}"
_RULES = {
    # The keys are places in a JSON body, without the indexes of streams and entries.
    "": "it must be an object",
    "streams": "it must be an array",
    "streams[]": "a stream is an object",
    "streams[].stream": 'labels are an object, such as {"app": "web"}',
    "streams[].values": 'it must be an array of entries, as in [["ns", "line"]]',
    "streams[].values[]": 'each entry is an array, as in "values": [["ns", "line"]]',
    "streams[].values[][0]": TIMESTAMP,
    "streams[].values[][1]": "a line is a string, also if its text is JSON",
    "streams[].values[][2]": "structured metadata is an object of strings",
    "streams[].values[][2][...]": "values of structured metadata are strings",
}
_TYPE_ERROR = re.compile(r"Expected `(\w+)[^`]*`, got `(\w+)`(?: - at `\$\.?(.*)`)?")
_TYPES = {
    "array": "an array",
    "bool": "a boolean",
    "float": "a number",
    "int": "a number",
    "object": "an object",
    "str": "a string",
}


def with_advice(error: ValidationFailed, advice: str) -> ValidationFailed:
    """Append the advice, if any, to the error's message; return the same error."""
    if advice:
        error.args = (f"{error}; {advice}",)
    return error


def advice_on_encoding(body: bytes, encoding: str) -> str:
    """Return what is wrong if a body is not compressed as `encoding` says, or ""."""
    for magic, actual in _MAGIC_NUMBERS.items():
        if body.startswith(magic) and actual != encoding:
            return f"the body is {actual}, so send Content-Encoding: {actual}"
        if body.startswith(magic):
            return "with curl, use --data-binary, because -d changes the bytes"
    if encoding and _RECORD.match(body):
        return "the body is not compressed, so leave out Content-Encoding"
    return ""


def advice_on_content(body: bytes, *, path: str, is_json: bool) -> str:
    """Return what is wrong if a body does not fit its route or its headers, or "".

    Args:
        body: after the decompression that `Content-Encoding` asked for.
        path: OTLP_PATH, or PUSH_PATH for all routes of Loki's format.
        is_json: whether its `Content-Type` is that of JSON.
    """
    start = body[:START_BYTES]
    if not start:
        return "the body is empty"
    if advice := advice_on_encoding(start, ""):
        return f"{advice}, and compress it only once"
    if _FILE_NAME.fullmatch(start):
        return "the body is the name of a file; with curl, use --data-binary @FILE"
    if _MULTIPART.match(start):
        return "the body is a form; with curl, use --data-binary @FILE instead of -F"
    if start.startswith(_MARKS):
        if _path_of(body) != LINES_PATH:
            return "the body begins with a byte order mark; send UTF-8 without one"
    elif _BINARY.search(start) and not _RECORD.match(start):
        return _advice_on_binary(start, path=path, is_json=is_json)
    return _advice_on_text(body, path=path, is_json=is_json)


def _advice_on_binary(start: bytes, *, path: str, is_json: bool) -> str:
    if not is_json:
        if path == OTLP_PATH and not start.startswith(_FIRST_FIELD):
            return f"Loki's own protobuf belongs to {PUSH_PATH}"
        return ""
    if b'"streams"' in start:  # snappy leaves the first words as they are
        return "the body is not text; JSON may be compressed with gzip, but not snappy"
    return (
        "the body is not text, and protobuf needs Content-Type: application/x-protobuf"
    )


def _advice_on_text(body: bytes, *, path: str, is_json: bool) -> str:
    own_path = _path_of(body)
    if own_path == LINES_PATH:
        if b'"values"' in body[:START_BYTES]:
            return f"the key streams is missing: a push has the form {_FORM}"
        kind = "JSON lines" if _RECORD.match(body) else "lines of text"
        return f"to store {kind}, send them to {LINES_PATH}?label=name=value"
    if own_path not in {path, None}:
        return f"a body of this form belongs to {own_path}"
    return "" if is_json else "for JSON, send Content-Type: application/json"


def _path_of(body: bytes) -> str | None:
    """Return the route for a body that is text; None if it may be damaged JSON."""
    if _OTLP.match(body):
        return OTLP_PATH
    if _RECORD.match(body):
        return PUSH_PATH if b'"streams"' in body else LINES_PATH
    start = body[:START_BYTES].lstrip()
    return None if start.startswith((b"{", b"'{", b'"{', *_MARKS)) else LINES_PATH


def advice_on_path(path: str) -> str:
    """Return the routes of pushes if an unknown path seems meant for one, or ""."""
    return ROUTES if path.rstrip("/").endswith(("/push", "/otlp", "/logs")) else ""


def check_all_decoded(body: bytes, arrays_count: int, *, is_legacy: bool) -> None:
    """Raise ValidationFailed if a body has more arrays of entries than were decoded.

    Loki acknowledges such a push, and does not store those entries.
    """
    keys, own = [*_ENTRIES.finditer(body)], b"entries" if is_legacy else b"values"
    if len(keys) <= arrays_count:
        return
    what = "some entries would be lost" if arrays_count else "no stream has entries"
    rule = f"a push has the form {_FORM}"
    if (found := next((each for each in keys if each[1] != own), None)) is None:
        raise ValidationFailed(
            f"{what}; the key {own.decode()} at byte {keys[-1].start()}, or an earlier "
            f"one, is misplaced or repeated: {rule}"
        )
    if is_legacy:
        rule = f"this route takes the key entries; send values to {PUSH_PATH}"
    elif found[1] == b"entries":
        rule += f", and the old form with entries belongs to {LEGACY_PATH}"
    raise ValidationFailed(
        f"{what}; the key {found[1].decode()} at byte {found.start()} is unknown "
        f"there: {rule}"
    )


def advice_on_syntax(message: str, body: bytes) -> str:
    """Quote the place that msgspec's message about malformed JSON names; or ""."""
    if (found := _OFFSET.search(message)) is None or _BINARY.search(
        body[:CONTEXT_BYTES]
    ):
        return ""
    at = int(found[1])
    excerpt = body[max(at - CONTEXT_BYTES, 0) : at + CONTEXT_BYTES]
    text = "".join(
        char if char.isprintable() else f"<U+{ord(char):04X}>"
        for char in excerpt.decode(errors="replace")
    )
    return f"near `{text}`"


def advice_on_type(message: str, within: str = "") -> str:
    """Restate msgspec's message about a wrong type in a JSON push; "" for others.

    Args:
        within: the place of the value that was decoded, if that was not the body.
    """
    if (found := _TYPE_ERROR.fullmatch(message)) is None:
        return ""
    wanted, got = (_TYPES.get(name, name) for name in found.group(1, 2))
    place = within + (found[3] or "")
    rule = _RULES.get(re.sub(r"\b\[\d+\]", "[]", place), f"it must be {wanted}")
    if place.endswith("[...]"):
        return f"{place.removesuffix('[...]')} contains {got}, but {rule}"
    return f"{place or 'the body'} is {got}, but {rule}"
