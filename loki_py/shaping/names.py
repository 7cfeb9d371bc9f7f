"""Rank fields by how likely people are to group and measure by them."""

import re
from functools import lru_cache
from itertools import pairwise

TELLING_WORDS = (
    "status code level severity lvl result outcome",
    "duration latency took elapsed ms millis micros seconds rt responsetime",
    "method route endpoint operation handler action event path uri",
    "bytes size length error err type kind",
    "session user customer account client tenant",
)
"""Words in the names of such fields, in order of rank."""

UNTELLING = len(TELLING_WORDS)
"""The rank of all other names. Of the ids, only those of the last rank are telling."""

NAME_CHARS_MAX = 64
"""Only the end of a longer name counts."""

_NAMES_CACHED_MAX = 1_024
_WORD = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])")
_RANKS = {w: rank for rank, words in enumerate(TELLING_WORDS) for w in words.split()}


def rank_of(name: str) -> int:
    """Return the best rank of a name's words, as in `http_status` or `tookMs`."""
    return _rank_of(name[-NAME_CHARS_MAX:])


@lru_cache(maxsize=_NAMES_CACHED_MAX)
def _rank_of(name: str) -> int:
    words = [word.lower() for word in _WORD.findall(name)]
    if words[-1:] == ["id"]:
        is_telling = _RANKS.get("".join(words[-2:-1])) == UNTELLING - 1
        return UNTELLING - is_telling
    pairs = map("".join, pairwise(words))
    return min((_RANKS.get(w, UNTELLING) for w in (*words, *pairs)), default=UNTELLING)
