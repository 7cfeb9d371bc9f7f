"""Detect whether another process reads with outdated holder keys. Pure.

A process needs some seconds to notice that it is cut off from the store, and never
notices that its watch lags. So every read carries a *stamp*: a hash and revision of the
holder keys that the reader knows. Each ingester that is called compares the stamp with
its own copy of the keys. A holder waits NOTICE_S after changing its key before it
relies on the change. By then a reader has either seen the change, or is rejected by
every ingester that has seen it.
"""

from collections import deque
from typing import NamedTuple

from loki_py.base.time_units import NS_PER_S

NOTICE_S = 1.0

LAG_NS_MAX = NS_PER_S // 2
"""How far a reader's holder keys may lag behind ours; watches normally lag a little."""

VERSIONS_MAX = 100
"""Maximum number of versions remembered from the last LAG_NS_MAX."""


class _Version(NamedTuple):
    digest: str
    revision: int
    seen_ns: int


class Stamps:
    """The recent versions of the holder keys that this process has seen."""

    def __init__(self) -> None:
        self._versions = deque[_Version](maxlen=VERSIONS_MAX)
        self._revision = 0

    def note(self, digest: str, revision: int, *, now_ns: int) -> None:
        """Record the hash of the keys at a revision of the store; time is monotonic."""
        self._revision = revision
        if not self._versions or self._versions[-1].digest != digest:
            self._versions.append(_Version(digest, revision, now_ns))

    def stamp(self, *, is_unreachable: bool) -> str:
        """Return the stamp for a read, as `<hash>@<revision>`.

        If the store is unreachable the revision is 0, so that any process with
        different keys treats the stamp as outdated.
        """
        digest = self._versions[-1].digest if self._versions else ""
        return f"{digest}@{0 if is_unreachable else self._revision}"

    def is_outdated(self, stamp: str, *, now_ns: int) -> bool:
        """Return whether a stamp lacks a change that we have known for LAG_NS_MAX.

        A stamp older than the first version of the keys that we loaded is outdated at
        once, because the changes in that version may be of any age.
        """
        versions = self._versions
        while len(versions) > 1 and versions[1].seen_ns <= now_ns - LAG_NS_MAX:
            versions.popleft()
        digest, _, revision = stamp.partition("@")
        if not versions or any(version.digest == digest for version in versions):
            return False
        return not revision.isdecimal() or int(revision[:20]) < versions[0].revision
