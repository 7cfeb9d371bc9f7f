"""Tell whether another process reads with outdated holder keys. Pure.

A process notices only after some seconds that it is cut off from the store, and never
that its watch lags. So every read says which keys it relies on, and the ingesters that
it calls compare that with their own. A holder waits NOTICE_S after a change of its key
before it relies on that. By then a reader either knows of the change, or is refused by
every ingester that does.
"""

from collections import deque
from typing import NamedTuple

from loki_py.config.units import NS_PER_S

NOTICE_S = 1.0

LAG_NS_MAX = NS_PER_S // 2
"""A reader may be this much behind, as watches are in ordinary operation."""

VIEWS_MAX = 100
"""Views of the last LAG_NS_MAX that are remembered."""


class _View(NamedTuple):
    digest: str
    revision: int
    seen_ns: int


class Views:
    """What this process has known of the holder keys lately."""

    def __init__(self) -> None:
        self._views = deque[_View](maxlen=VIEWS_MAX)
        self._revision = 0

    def note(self, digest: str, revision: int, *, now_ns: int) -> None:
        """Record the hash of the keys at a revision of the store; time is monotonic."""
        self._revision = revision
        if not self._views or self._views[-1].digest != digest:
            self._views.append(_View(digest, revision, now_ns))

    def stamp(self, *, is_away: bool) -> str:
        """Return what a read says; without the store, any other view is better."""
        digest = self._views[-1].digest if self._views else ""
        return f"{digest}@{0 if is_away else self._revision}"

    def is_outdated(self, stamp: str, *, now_ns: int) -> bool:
        """Return whether a stamp lacks a change that we have known for LAG_NS_MAX.

        The first view allows no lag, because its changes may be of any age.
        """
        views = self._views
        while len(views) > 1 and views[1].seen_ns <= now_ns - LAG_NS_MAX:
            views.popleft()
        digest, _, revision = stamp.partition("@")
        if not views or any(view.digest == digest for view in views):
            return False
        return not revision.isdecimal() or int(revision[:20]) < views[0].revision
