"""Read the text of files, and print text so that it cannot control the terminal.

Output to a file or a pipe is not escaped.
"""

import re
import sys
from pathlib import Path
from typing import TextIO

from loki_py.base.encoding.text import text_of
from loki_py.errors import ConfigInvalid
from loki_py.model.partial_responses import OFFER

_UNCHANGED = {0x09, 0x0A}  # tab and line feed
_PICTURES = 0x2400
_DELETE, _DELETE_PICTURE = 0x7F, 0x2421
# Unicode bidirectional controls, which can reorder or hide text.
_DIRECTIONS = (0x061C, 0x200E, 0x200F, *range(0x202A, 0x202F), *range(0x2066, 0x206A))

_VISIBLE: dict[int, int | str] = {
    **{code: _PICTURES + code for code in range(0x20) if code not in _UNCHANGED},
    _DELETE: _DELETE_PICTURE,
    **{code: f"\\x{code:02x}" for code in range(0x80, 0xA0)},
    **{code: f"\\u{code:04x}" for code in _DIRECTIONS},
}
_IN_JSON = {code: f"\\u{code:04x}" for code in _VISIBLE if code >= _DELETE}
"""JSON escapes for the control characters that a JSON encoder leaves unescaped."""

_ON_ONE_ROW: dict[int, int | str] = {**_VISIBLE, 0x0A: _PICTURES + 0x0A, 0x09: "    "}

HINTS = {
    0: "Is the server running? --addr or LOKI_ADDR sets the address; `loki-py serve`"
    " starts one.",
    401: "Set the tenant with --org-id or LOKI_ORG_ID, or a token with --bearer-token"
    " or LOKI_BEARER_TOKEN.",
}
"""The hint that is printed after a failed request, by HTTP status (0: no response)."""

_CLOSED = re.compile("Broken pipe|Connection reset|closed connection|ALERT_|EOF")


def hint_for(error: Exception) -> str:
    """Return what to do about a failed request; empty if there is no advice."""
    status = getattr(error, "status", -1)
    if status >= 500 and OFFER in str(error):
        return "With --allow-partial-response, loki-py shows what is there."
    if status == 400 and "time range exceeds the limit" in str(error):
        return "--since, or --from and --to, choose a shorter range."
    if status == 0 and "CERTIFICATE_VERIFY_FAILED" in str(error):
        return "--ca-cert names the authority of the server's certificate."
    if status == 0 and _CLOSED.search(str(error)):
        return (
            "The server has closed the connection: it has stopped, or it expects TLS."
            " For TLS, use https://; for mutual TLS, add --cert and --key."
        )
    return HINTS.get(status, "")


def inert(text: str) -> str:
    """Return the text with control characters as symbols, such as `␛` for escape.

    Tabs and line ends are kept.
    """
    return text if text.isprintable() else text.translate(_VISIBLE)


def inert_row(text: str) -> str:
    """Like `inert`, but also replace newlines with a symbol and tabs with spaces."""
    return text if text.isprintable() else text.translate(_ON_ONE_ROW)


def inert_json(text: str) -> str:
    """Return equivalent JSON without control characters."""
    return text if text.isprintable() else text.translate(_IN_JSON)


def shown(text: str, out: TextIO | None = None) -> str:
    """Escape untrusted text if `out` (default: standard output) is a terminal."""
    return inert(text) if (out or sys.stdout).isatty() else text


def shown_json(text: str) -> str:
    """Escape control characters in JSON if standard output is a terminal."""
    return inert_json(text) if sys.stdout.isatty() else text


def say(text: str) -> None:
    print(shown(text, sys.stderr), file=sys.stderr)


def read_text(path: Path | None) -> str:
    """Return the text of a file, or of standard input if the path is None.

    Raises: ConfigInvalid, naming file and line, if the content is not text; OSError.
    """
    data = sys.stdin.buffer.read() if path is None else path.read_bytes()
    try:
        return text_of(data)
    except ValueError as error:
        raise ConfigInvalid(f"{path or 'standard input'}: {error}") from None
