"""Searching a column for IP addresses equals searching each string alone."""

import re
from ipaddress import ip_address

import polars as pl
import pytest
from hypothesis import given
from hypothesis import strategies as st
from naive.values import address_set

from loki_py.logql.stages.addresses import addresses_in

PATTERNS = ("10.0.0.0/8", "192.168.1.7", "1.2.3.4-1.2.4.0", "0.0.0.0/0")
TOKENS = st.sampled_from(
    [
        "10.1.2.3", "192.168.1.7", "1.2.3.255", "256.1.1.1", "1.2.3", "01.2.3.4", "7",
        "0.0.0.0", "1.2.3.4.5", ".", " ", ":80", "/24", "ip=", "255.255.255.255", "é",
        "1234.1.1.1", "..", "10.0.0.00",
    ]
)  # fmt: skip
STRINGS = st.lists(st.none() | st.lists(TOKENS, max_size=4).map("".join), max_size=8)


def has_address(pattern, text):
    """Return whether a maximal run of digits and dots is an address in `pattern`."""
    found = []
    for run in re.findall("[0-9.]+", text or ""):
        try:
            found.append(address_set(pattern)(ip_address(run)))
        except ValueError:
            continue
    return any(found)


@given(STRINGS)
@pytest.mark.parametrize("pattern", PATTERNS)
def test_strings_with_a_matching_address_are_found(pattern, strings):
    """Strings are adjacent in memory, but an address never spans two of them."""
    column = pl.Series(strings, dtype=pl.String)
    for values in (column, column.reverse(), column.append(column)):
        want = [has_address(pattern, text) for text in values]

        assert addresses_in(pattern)(values).tolist() == want


def test_ipv6_addresses_are_found_line_by_line():
    """A time of day is not an address."""
    strings = pl.Series(["from ::1 at", "12:30:45", "fe80::1%eth0", "1:2:3:4:5:6:7:8"])

    assert addresses_in("::1-fe80::ffff")(strings).tolist() == [True, False, True, True]
