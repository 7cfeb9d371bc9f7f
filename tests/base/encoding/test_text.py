"""Decoding of text files in common encodings and with common line endings."""

import codecs

import pytest

from loki_py.base.encoding.text import in_utf8, text_of

TEXT = "name: Grüße\nnext: 日本\n"


@pytest.mark.parametrize(
    "data",
    [
        TEXT.encode(),
        TEXT.encode("utf-8-sig"),
        TEXT.encode("utf-16"),
        codecs.BOM_UTF16_BE + TEXT.encode("utf-16-be"),
        TEXT.encode("utf-16-le"),
        TEXT.encode("utf-16-be"),
        TEXT.encode("utf-32"),
        TEXT.replace("\n", "\r\n").encode(),
        TEXT.replace("\n", "\r\n").encode("utf-16"),
    ],
)
def test_text_is_the_same_however_it_was_saved(data):
    assert text_of(data) == TEXT


@pytest.mark.parametrize("size", [1, 2, 3, 7, 1000])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-32"])
def test_text_is_decoded_correctly_when_it_arrives_in_pieces(size, encoding):
    data = TEXT.encode(encoding)
    parts = [data[at : at + size] for at in range(0, len(data), size)]

    assert b"".join(in_utf8(parts)).decode() == TEXT


@pytest.mark.parametrize("start", [bytes(4_096), b"\0", b"a\0", b"\0\0"])
def test_log_that_begins_with_zeros_is_utf8(start):
    data = start + TEXT.encode()

    assert b"".join(in_utf8([data])) == data


def test_first_line_of_a_pipe_is_not_held_back():
    """Piped lines should be pushed as they arrive, even short ones."""

    def pipe():
        yield b"a\n"
        pytest.fail("asked for more")

    assert next(in_utf8(pipe())) == b"a\n"


@pytest.mark.parametrize(
    ("data", "encoding"), [(b"a\x81b", "cp1252"), ("a\0".encode("utf-16")[:-1], "")]
)
def test_undecodable_bytes_stay_invalid_after_conversion_to_utf8(data, encoding):
    with pytest.raises(UnicodeDecodeError):
        b"".join(in_utf8([data], encoding)).decode()


def test_code_page_is_not_guessed():
    with pytest.raises(ValueError, match="line 2 is not UTF-8; save the file as UTF-8"):
        text_of("a: b\nname: Grüße".encode("cp1252"))


@pytest.mark.parametrize("data", [b"", b"a", b"ab", b"\0\0\0\0"])
def test_short_files_are_read_as_utf8(data):
    assert text_of(data) == data.decode()
