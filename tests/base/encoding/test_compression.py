"""Decompression: every encoding, false size claims and bounded memory."""

import gzip
import tracemalloc
import zlib

import cramjam
import pytest
import zstandard

from loki_py.base.encoding.compression import decompress
from loki_py.errors import BodyTooLarge, ValidationFailed

TEXT = b"level=info msg=hello " * 100
CAP = 1 << 20


def _raw_deflate(data):
    deflater = zlib.compressobj(wbits=-15)
    return deflater.compress(data) + deflater.flush()


ENCODERS = {
    "": lambda data: data,
    "snappy": lambda data: bytes(cramjam.snappy.compress_raw(data)),
    "gzip": gzip.compress,
    "deflate": _raw_deflate,
    "zstd": zstandard.compress,
}


@pytest.mark.parametrize("encoding", ENCODERS)
def test_decompress_restores_the_data_for_every_encoding(encoding):
    body = ENCODERS[encoding](TEXT)

    assert decompress(body, encoding=encoding, decoded_bytes_max=CAP) == TEXT


def test_zlib_wrapped_deflate_is_understood_too():
    body = zlib.compress(TEXT)

    assert decompress(body, encoding="deflate", decoded_bytes_max=CAP) == TEXT


def test_concatenated_gzip_members_are_all_decompressed():
    body = gzip.compress(TEXT) + gzip.compress(TEXT)

    assert decompress(body, encoding="gzip", decoded_bytes_max=CAP) == TEXT * 2


@pytest.mark.parametrize("size", [0, 1, CAP - 64, CAP - 10, CAP, 2 * CAP - 1])
def test_concatenated_zstd_frames_are_all_decompressed(size):
    data = b"\xff" * size
    body = zstandard.compress(data[:7]) + zstandard.compress(data[7:])

    assert decompress(body, encoding="zstd", decoded_bytes_max=size) == data


@pytest.mark.parametrize("data", [TEXT, bytes(range(200))], ids=["packed", "raw"])
@pytest.mark.parametrize("checksum", [False, True])
def test_truncated_second_zstd_frame_is_an_unexpected_eof(data, checksum):
    frame = zstandard.ZstdCompressor(write_checksum=checksum).compress(data)

    for cut in range(1, len(frame)):
        with pytest.raises(ValidationFailed, match="zstd: unexpected EOF"):
            decompress(frame + frame[:cut], encoding="zstd", decoded_bytes_max=CAP)


def test_zstd_window_is_limited_to_128_mib():
    def frame(window_log):
        header = zstandard.FRAME_HEADER + bytes([0, window_log - 10 << 3])
        return header + b"\x09\0\0x"  # the last block: one raw byte

    assert decompress(frame(27), encoding="zstd", decoded_bytes_max=CAP) == b"x"
    with pytest.raises(ValidationFailed, match="zstd: corrupt input"):
        decompress(frame(28), encoding="zstd", decoded_bytes_max=CAP)


@pytest.mark.parametrize("encoding", ENCODERS)
def test_a_body_of_exactly_the_cap_passes_and_one_byte_more_does_not(encoding):
    body = ENCODERS[encoding](TEXT)

    decompress(body, encoding=encoding, decoded_bytes_max=len(TEXT))
    with pytest.raises(BodyTooLarge, match="limit: 2099 bytes"):
        decompress(body, encoding=encoding, decoded_bytes_max=len(TEXT) - 1)


@pytest.mark.parametrize("encoding", ["gzip", "deflate", "zstd"])
def test_memory_use_of_a_decompression_bomb_is_bounded(encoding):
    bomb = ENCODERS[encoding](bytes(16 << 20))
    tracemalloc.start()

    with pytest.raises(BodyTooLarge):
        decompress(bomb, encoding=encoding, decoded_bytes_max=CAP)

    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert peak < 4 * CAP


@pytest.mark.parametrize("claimed", [b"\xff\xff\xff\xff\x0f", b"\x80\x80\x40"])
def test_snappy_header_with_a_false_size_is_refused_before_allocation(claimed):
    tracemalloc.start()

    with pytest.raises((ValidationFailed, BodyTooLarge)):
        decompress(claimed + b"\x00a", encoding="snappy", decoded_bytes_max=CAP * 8)

    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert peak < CAP


@pytest.mark.parametrize("encoding", ["snappy", "gzip", "deflate", "zstd"])
def test_body_truncated_at_any_offset_is_refused(encoding):
    body = ENCODERS[encoding](TEXT)

    for cut in range(1, len(body)):
        with pytest.raises(ValidationFailed):
            decompress(body[:cut], encoding=encoding, decoded_bytes_max=CAP)


@pytest.mark.parametrize("encoding", ["snappy", "gzip", "deflate", "zstd"])
def test_bytes_of_another_format_are_refused(encoding):
    with pytest.raises(ValidationFailed):
        decompress(b'{"streams":[]}', encoding=encoding, decoded_bytes_max=CAP)


def test_unknown_encoding_is_named_in_the_error():
    with pytest.raises(ValidationFailed, match='Content-Encoding "br" not supported'):
        decompress(b"", encoding="br", decoded_bytes_max=CAP)
