"""Detect the encoding of text files, and decode them.

The default is UTF-8. Notepad writes UTF-8 with a byte order mark, PowerShell's `>`
writes UTF-16. Code pages cannot be distinguished, so they are not guessed.

Pure.
"""

import codecs
import itertools
from collections.abc import Iterable, Iterator

_MARKS = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    # Must precede UTF-16: the UTF-32 LE mark starts with the UTF-16 LE mark.
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
START_BYTES = 4
"""The encoding is detected from this many bytes at the start of a file."""


def _invalid(error: UnicodeError) -> tuple[str, int]:
    """Handle a decoding error so that the bad bytes stay invalid in UTF-8 output.

    They are replaced by the character that `surrogateescape` encodes as the byte 0xff.
    """
    assert isinstance(error, UnicodeDecodeError)
    return "\udcff", error.end


_INVALID = "loki_py.invalid"
codecs.register_error(_INVALID, _invalid)


def encoding_of(start: bytes) -> str:
    """Detect a text's codec from its first bytes; the codec strips any BOM."""
    for mark, encoding in _MARKS:
        if start.startswith(mark):
            return encoding
    if len(start) >= START_BYTES:
        zeros = [not byte for byte in start[:START_BYTES]]
        if zeros == [False, True, False, True]:
            return "utf-16-le"
        if zeros == [True, False, True, False]:
            return "utf-16-be"
    return "utf-8"


def in_utf8(chunks: Iterable[bytes], encoding: str = "") -> Iterator[bytes]:
    """Transcode the chunks to UTF-8 incrementally.

    Bytes that are invalid in the encoding come out as invalid UTF-8.

    Args:
        encoding: the encoding of the chunks; "" to detect it automatically.
    """
    rest = iter(chunks)
    start = b""
    for chunk in rest:
        start += chunk
        if len(start) >= START_BYTES or (start.isascii() and b"\0" not in start):
            break
    found = encoding or encoding_of(start[:START_BYTES])
    if codecs.lookup(found).name in {"utf-8", "utf-8-sig"}:
        yield start.removeprefix(codecs.BOM_UTF8)
        yield from rest
        return
    decoder = codecs.getincrementaldecoder(found)(_INVALID)
    for chunk in itertools.chain((start,), rest):
        yield decoder.decode(chunk).encode(errors="surrogateescape")
    yield decoder.decode(b"", final=True).encode(errors="surrogateescape")


def text_of(data: bytes) -> str:
    """Return the text of a file, with Unix line endings.

    Raises: ValueError, with the number of the undecodable line but not its content.
    """
    encoding = encoding_of(data[:START_BYTES])
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        name = encoding.removesuffix("-sig").upper()
        raise ValueError(f"line {line} is not {name}; save the file as UTF-8") from None
    return text.replace("\r\n", "\n")
