"""The examples printed on the pages of docs/formats, as bytes."""

import re
from pathlib import Path

FORMATS = Path(__file__).parent.parent.parent / "docs" / "formats"


def hex_example(page, name):
    """Return the bytes of the fenced block ```hex <name> of a page.

    Each line has hex digits, optionally followed by `|` and an explanation.
    """
    text = (FORMATS / page).read_text()
    fence = re.compile(rf"(?ms)^```hex {re.escape(name)}\n(.*?)^```$")
    block = fence.search(text)
    assert block, f"{page} has no example {name}"
    lines = block[1].splitlines()
    return bytes.fromhex("".join(line.partition("|")[0] for line in lines))


def json_example(page, name):
    """Return the bytes of the fenced block ```json <name> of a page."""
    text = (FORMATS / page).read_text()
    block = re.search(rf"(?ms)^```json {re.escape(name)}\n(.*?)\n```$", text)
    assert block, f"{page} has no example {name}"
    return block[1].encode()
