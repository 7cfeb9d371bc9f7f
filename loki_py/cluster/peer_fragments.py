"""The interface of fragments that another process holds."""

from abc import abstractmethod
from collections.abc import Hashable, Sequence
from typing import Self

from loki_py.logql.query_spec import LeafSpec
from loki_py.scan.digests import Digests
from loki_py.scan.fragments import Fragment
from loki_py.scan.spec import ReadStats


class PeerFragment(Fragment):
    """A fragment in another process, which can also hash or evaluate its rows."""

    __slots__ = ()

    is_local = False

    @property
    @abstractmethod
    def call_key(self) -> Hashable | None:
        """Fragments with equal keys can share one `evaluate` call.

        None if the fragment cannot be evaluated remotely.
        """

    @abstractmethod
    def evaluate(
        self, fragments: Sequence[Self], query: LeafSpec, stats: ReadStats
    ) -> Sequence[object]:
        """Evaluate a query leaf remotely on fragments that share our `call_key`.

        Returns the partial results.

        Raises: Unavailable.
        """

    @abstractmethod
    def digests(self) -> Digests | None:
        """Return a hash of each row of `read`; None if the peer hashes differently.

        Raises: Unavailable.
        """
