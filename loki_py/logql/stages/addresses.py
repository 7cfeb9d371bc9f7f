"""IP addresses in strings: `ip("…")` of line filters and label filters."""

import re
from collections.abc import Callable
from ipaddress import ip_address

import numpy as np
import polars as pl

from loki_py.logql.exec.frame import Mask
from loki_py.logql.patterns import IpRange, parse_ip_pattern
from loki_py.logql.stages.regex import Regex

_V6 = re.compile(r"[0-9a-fA-F:.]+")
_MAYBE_V6 = Regex(r"::|[0-9a-fA-F]+:[0-9a-fA-F]+:[0-9a-fA-F]+:[0-9a-fA-F]+:")
_OCTET = "(?:25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])"
_V4 = rf"{_OCTET}\.{_OCTET}\.{_OCTET}\.{_OCTET}"
_MAYBE_V4 = Regex(_V4)


def addresses_in(pattern: str) -> Callable[[pl.Series], Mask]:
    """Return a function that finds the strings containing a matching IP address."""
    wanted = parse_ip_pattern(pattern)
    if wanted.version == 4:
        return lambda strings: _v4_in(strings, wanted)

    def found_in(strings: pl.Series) -> Mask:
        found = _MAYBE_V6.found_in(strings)
        rows = np.flatnonzero(found)
        candidates = strings.gather(pl.Series(rows))
        known = {text: holds(text, wanted) for text in candidates.unique().to_list()}
        found[rows] = [known[text] for text in candidates.to_list()]
        return found

    return found_in


def _v4_in(strings: pl.Series, wanted: IpRange) -> Mask:
    """Return which strings contain a wanted IPv4 address."""
    found = _MAYBE_V4.found_in(strings)
    rows = np.flatnonzero(found)
    runs = strings.gather(pl.Series(rows)).str.extract_all("[0-9.]{7,}")
    row = np.repeat(rows, runs.list.len().to_numpy())
    run = runs.explode()
    is_address = run.str.contains(f"^{_V4}$").to_numpy()
    octets = run.filter(pl.Series(is_address)).str.split_exact(".", 3).struct.unnest()
    address = np.zeros(len(octets), np.int64)
    for octet in octets:
        address = address << 8 | octet.cast(pl.Int64).to_numpy()
    found[:] = False
    found[row[is_address][(address >= wanted.first) & (address <= wanted.last)]] = True
    return found


def holds(text: str, wanted: IpRange) -> bool:
    """Return whether the text contains a wanted IPv6 address."""
    # Times of day use the same characters, but are not addresses.
    runs = (run for run in _V6.findall(text) if "::" in run or run.count(":") > 5)
    return any(_is_wanted(run, wanted) for run in runs)


def _is_wanted(run: str, wanted: IpRange) -> bool:
    try:
        return wanted.holds(ip_address(run))
    except ValueError:
        return False
