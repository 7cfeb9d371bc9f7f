"""The names that the last release's user docs show still exist."""

import pytest
from public_names import PROMISED, ROOT, public_names, shown_names


def test_every_promised_name_still_exists(tmp_path):
    promised = set(PROMISED.read_text().splitlines())

    assert sorted(promised - public_names(tmp_path)) == []


@pytest.mark.parametrize(
    ("name", "is_shown"),
    [
        ("command loki-py query --since", True),
        ("key ingester.max_chunk_age", True),
        ("route GET /loki/api/v1/query_range step", True),
        ("python client.Client.query(limit is optional)", True),
        ("python client.Client.query(unheard_of)", False),
        ("metric loki_ingester_memory", False),
    ],
)
def test_name_is_promised_only_if_a_page_shows_it(name, is_shown):
    assert bool(shown_names([name], ROOT)) is is_shown
