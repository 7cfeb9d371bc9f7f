"""Messages round-trip; broken messages and newer versions are rejected."""

import msgspec
import numpy as np
import pytest
from fakes.format_pages import hex_example
from fakes.ingesters import batch_of, rows_of

from loki_py.errors import BadMagic, CorruptData, UnknownVersion
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType
from loki_py.wire.label_cache import LabelCache
from loki_py.wire.messages import (
    Done,
    ReleaseRequest,
    SeriesRequest,
    TailUpdate,
    decode_message,
    encode_message,
)
from loki_py.wire.payloads import (
    decode_batch,
    decode_update,
    encode_batch,
    encode_update,
)

ODD = {"app": 'a\n"\\ü😀', "b": "x,y}"}
ROWS = [({"app": "a"}, 1, "one"), (ODD, 2, "zwei ü"), ({"app": "a"}, 3, "")]


def pushed(batch):
    return encode_update(batch)


def arrived(data):
    return decode_update(*decode_message(data, TailUpdate), LabelCache())


def test_documented_example_matches_the_encoder():
    """The bytes printed in messages.md are exactly what the writer emits."""
    example = hex_example("messages.md", "release")

    assert encode_message(ReleaseRequest("ab12")) == example
    assert decode_message(example, ReleaseRequest)[0].session == "ab12"


def test_batch_is_read_as_it_was_written():
    batch = batch_of(ROWS, metadata={"m": ["1", None, ""]})
    back = arrived(pushed(batch))

    assert rows_of(back) == rows_of(batch)
    assert back.metadata["m"].to_pylist() == ["1", None, ""]


def test_slice_of_a_batch_is_sent_with_only_its_own_streams():
    back = arrived(pushed(batch_of(ROWS).slice(1, 2)))

    assert back.streams == [LabelSet.of(ODD)]
    assert rows_of(back) == rows_of(batch_of(ROWS[1:2]))


def test_payload_is_aligned_for_numpy():
    """The payload is used in place; nothing is copied to align it."""
    request, payload = decode_message(pushed(batch_of(ROWS)), TailUpdate)

    assert request.batch.rows == 3
    assert np.frombuffer(payload, np.uint8).ctypes.data % 8 == 0


def test_unknown_fields_are_ignored():
    """An older release can read messages to which a newer release added fields."""

    class Newer(msgspec.Struct):
        session: str
        colour: str = "blue"

    assert decode_message(encode_message(Newer("s")), ReleaseRequest)[0].session == "s"


def test_matchers_are_sent_as_name_operator_and_value():
    """`Matcher` is encoded directly, so renaming its fields would change the format."""
    matcher = Matcher("a", MatchType.REGEXP, "b")
    assert matcher.matches("b")

    data = encode_message(SeriesRequest("t", (matcher,), 0, 1))

    assert b'"matchers":[{"name":"a","type":"=~","value":"b"}]' in data
    assert decode_message(data, SeriesRequest)[0].matchers == (matcher,)
    with pytest.raises(CorruptData):
        decode_message(data.replace(b"=~", b"<>"), SeriesRequest)


def test_error_for_an_unknown_version_names_it_and_the_supported_version():
    data = encode_message(Done()).replace(b"LP\x01", b"LP\x07", 1)

    with pytest.raises(UnknownVersion, match=r"version 7; supported is 1"):
        decode_message(data, Done)


def test_message_with_wrong_magic_bytes_is_rejected():
    with pytest.raises(BadMagic):
        decode_message(b"HTTP/1.1 200", Done)


def test_truncated_message_never_decodes_to_the_whole_push():
    """Wherever a message is truncated, it is rejected or decodes to different rows."""
    data = pushed(batch_of(ROWS))
    whole = rows_of(arrived(data))
    for cut in range(len(data)):
        try:
            found = rows_of(arrived(data[:cut]))
        except CorruptData:
            continue
        assert found != whole, cut


@pytest.mark.parametrize("rows", [slice(0, 300), slice(17, 211)], ids=["all", "part"])
def test_large_batches_and_their_slices_round_trip(rows):
    """Covers columns that start at an offset in their buffers, and null metadata."""
    large = batch_of(
        [({"app": str(n % 3)}, n, "x" * (n * 7 % 1_000)) for n in range(300)],
        metadata={"m": [None if n % 4 else str(n) for n in range(300)]},
    )
    sent = large.slice(rows.start, rows.stop)
    found = arrived(pushed(sent))

    assert rows_of(found) == rows_of(sent)
    assert found.metadata["m"].to_pylist() == sent.metadata["m"].to_pylist()


def test_rows_that_refer_to_unknown_streams_are_rejected():
    batch = batch_of(ROWS)
    shape, columns = encode_batch(batch, batch.stream)

    with pytest.raises(CorruptData, match="refers to stream 1 of 1"):
        decode_batch(
            memoryview(columns),
            shape,
            [LabelSet.of({"a": "b"})],
        )


def test_header_with_a_repeated_metadata_name_is_rejected():
    batch = batch_of(ROWS, metadata={"a": [*"123"], "b": [*"456"]})
    shape, columns = encode_batch(batch, batch.stream)
    repeated = msgspec.structs.replace(shape, names=("a", "a"))

    with pytest.raises(CorruptData, match="two metadata columns of one name"):
        decode_batch(memoryview(columns), repeated, batch.streams)


def test_header_with_a_wrong_row_count_is_rejected():
    batch = batch_of(ROWS)
    shape, columns = encode_batch(batch, batch.stream)

    with pytest.raises(CorruptData, match="3 rows; its header 4"):
        decode_batch(
            memoryview(columns), msgspec.structs.replace(shape, rows=4), batch.streams
        )
