"""No release removes a name that users rely on."""

import pytest
from public_names import promised_names, public_names

from loki_py.client import RequestFailed


@pytest.fixture(scope="module")
def names(tmp_path_factory):
    return public_names(tmp_path_factory.mktemp("data"))


def test_every_promised_name_still_exists(names):
    assert sorted(promised_names() - names) == [], "keep the old name as an alias"


def test_every_public_name_is_in_the_list(names):
    assert sorted(names - promised_names()) == [], "run tests/public_names.py"


@pytest.mark.parametrize(("status", "wanted"), [(0, True), (503, True), (400, False)])
def test_is_worth_repeating_is_an_alias_of_is_retryable(status, wanted):
    error = RequestFailed("", status=status)

    assert (error.is_worth_repeating, error.is_retryable) == (wanted, wanted)
