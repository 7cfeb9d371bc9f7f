"""The writer masks as little as it must, and stores the most useful variables."""

import json
import random

import pyarrow as pa
import pytest
from fakes.entry_batches import batch_of
from fakes.rigs.pack_files import opened, written
from fakes.rigs.shape_blocks import decided_share, masked, shapes_of

from loki_py.shapes.masked import Detail
from loki_py.shaping.names import rank_of
from loki_py.shaping.outlines import outlined


def texts_of(found):
    return [text.replace(b"\xf4", b"#").decode() for text in found.texts.to_pylist()]


def word(rng):
    return "".join(rng.choices("ghijklmnopqrstuvwxyz", k=8))


@pytest.mark.parametrize(
    ("line", "shape"),
    [
        ("2026-01-29T08:48:42.425Z took 12.5ms", "#T#Z took #ms"),
        ("id f3d4d4ef-beef-4456 at 10.0.0.1:80.", "id # at #."),
        ("added face user12 0x7fa req4bf92f3577b34da6", "added face user# #x# req#"),
        ('{"k8s/v1":"\\u00e91","2":-7}', '{"k8s/v1":"\\u00e9#","2":-#}'),
        ("k8s_pod=a1 n=3", "k8s_pod=# n=#"),
    ],
)
def test_numbers_and_ids_are_variables_except_in_names_and_escapes(line, shape):
    assert texts_of(masked([line])) == [shape]


def test_number_that_never_changes_is_fixed_text():
    found = masked([f"HTTP/1.1 {n}" for n in range(9)])

    assert (texts_of(found), found.detail) == (["HTTP/1.1 #"], Detail.WORDS)


@pytest.mark.parametrize(
    ("template", "shape"),
    [
        ('[{}] "GET /{} HTTP" "{} (a; b) {}"', '[#] "GET # HTTP" "#"'),
        (
            '{{"user":"{}","msg":"a \\"{}\\"","a":"b"}}',
            '{"user":"#","msg":"#","a":"b"}',
        ),
        ('a=b user={} msg="a {}"', 'a=b user=# msg="#"'),
        ("said {} {} {} {} {}", "said # # #"),
    ],
)
def test_text_with_many_values_is_a_variable(template, shape):
    rng = random.Random(1)

    found = masked(
        [template.format(*(word(rng) for _ in range(5))) for _ in range(999)]
    )

    assert (texts_of(found), found.detail) == ([shape], Detail.FIELDS)


@pytest.mark.parametrize(
    ("parser", "printed"),
    [("json", json.dumps), ("logfmt", lambda r: " ".join(map("=".join, r.items())))],
)
def test_records_with_keys_in_any_order_keep_their_telling_fields(parser, printed):
    rng, lines = random.Random(1), []
    for n in range(999):
        pairs = [("status", str(n % 3)), *((key, word(rng) * 2) for key in "abcdefgh")]
        lines.append(printed(dict(rng.sample(pairs, 8))))
    batch = batch_of([({"app": "a"}, n, line) for n, line in enumerate(lines)])

    _, shapes = shapes_of(lines)

    assert decided_share(shapes, batch, f"| {parser}", ["status", "nowhere"]) == 1
    assert decided_share(shapes, batch, f"| {parser}", ["a"]) == 0
    assert decided_share(shapes, batch, '|= "status"') == 0


def test_object_with_a_very_long_name_is_neither_outlined_nor_parsed():
    """Parsing all its fields would take quadratic time."""
    long = json.dumps({"k" * 300: {"a": 1}, "status": 1})
    lines = ['{"status":2,"b":[]}'] * 9 + [long]

    [(outline, texts)] = outlined(pa.array(lines, pa.large_string()))

    assert texts.to_pylist()[-2:] == ['{"status":2}', long]
    assert (outline.kept, outline.others) == (("status",), ())


def test_telling_name_gets_the_budget_before_a_cheaper_variable():
    lines = [f"shard={n % 7} tookMs={n % 16}" for n in range(1_000)]

    assert masked(lines, 700).values_counts.tolist() == [0, 16]
    assert masked(lines, 2_000).values_counts.tolist() == [7, 16]


def test_service_for_which_nothing_pays_gets_no_shapes():
    rng = random.Random(1)
    rows = [({"app": "a"}, n, f"C:\\x{word(rng)}") for n in range(999)]

    footer = opened(written(batch_of(rows))[0]).footer

    assert (footer.shapes, footer.knows_shapes) == ([], True)


@pytest.mark.parametrize("name", ["session", "user_id", "customerId", "client_ip"])
def test_names_of_who_sent_a_request_are_telling_but_other_ids_are_not(name):
    assert rank_of("status") < rank_of(name) < rank_of("error_id") == rank_of("id")
