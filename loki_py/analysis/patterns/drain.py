"""Drain: group lines that differ only in a few tokens.

A tree finds the candidate clusters for a line, first by the text between its tokens and
then token by token; each node has one branch for all tokens that vary. The line joins
the most similar candidate, and tokens that differ become wildcards. He, Zhu, Zheng,
Lyu: "Drain: an online log parsing approach with fixed depth tree", 2017.
"""

from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import lru_cache

from loki_py.analysis.patterns.tokens import WILDCARD, Tokens, text_of

CLUSTERS_MAX = 300
"""Maximum clusters per tree; beyond it, the least recently seen is evicted."""

CHILDREN_MAX = 15
SIMILARITY_MIN = 0.3
SHARED_SEPARATORS_MAX = 2_000

_NUMBERS = frozenset("0123456789")


@dataclass(slots=True, eq=False)
class LineCluster:
    """Lines with one pattern.

    Attributes:
        texts: the tokens; WILDCARD where lines differ.
        separators: the text around the tokens.
        samples: number of lines by time interval.
        seen_ns: when the last line arrived, by the monotonic clock.
    """

    texts: tuple[str, ...]
    separators: tuple[str, ...]
    samples: dict[int, float] = field(default_factory=dict)
    seen_ns: int = 0

    @property
    def pattern(self) -> str:
        return text_of(self.texts, self.separators)


@dataclass(slots=True, eq=False)
class _Leaf:
    """The clusters at the end of one path of branches.

    A leaf stands in for the rest of its path as soon as no other leaf shares it, so
    most tokens need no node.
    """

    path: tuple[str, ...]
    clusters: list[LineCluster] = field(default_factory=list)


_Node = dict[Hashable, "_Node | _Leaf"]


class Drain:
    """The clusters of one stream and level, in limited memory."""

    def __init__(self) -> None:
        # The first branch is chosen by the separators and the length of the path.
        self._root: _Node = {}
        # The least recently seen cluster comes first.
        self._seen: dict[LineCluster, _Leaf] = {}

    def __len__(self) -> int:
        return len(self._seen)

    def __iter__(self) -> Iterator[LineCluster]:
        return iter(tuple(self._seen))

    def add(self, tokens: Tokens) -> LineCluster:
        """Add a line and return its cluster."""
        separators = _shared(tokens.separators)
        leaf = self._leaf_of(separators, tokens.path)
        cluster = _most_similar(leaf.clusters, tokens)
        if cluster is None:
            cluster = LineCluster(tuple(tokens.texts), separators)
            leaf.clusters.append(cluster)
        else:
            _generalise(cluster, tokens.texts)
        self._seen[cluster] = self._seen.pop(cluster, leaf)
        if len(self._seen) > CLUSTERS_MAX:
            self.remove(next(iter(self._seen)))
        return cluster

    def remove(self, cluster: LineCluster) -> None:
        """Remove a cluster, and prune the tree nodes that become empty."""
        leaf = self._seen.pop(cluster)
        leaf.clusters.remove(cluster)
        if leaf.clusters:
            return
        node: _Node | _Leaf = self._root
        parents = []
        for key in ((cluster.separators, len(leaf.path)), *leaf.path):
            if not isinstance(node, _Leaf):
                parents.append((node, key))
                node = node[key]
        for parent, key in reversed(parents):
            del parent[key]
            if parent:
                break

    def _leaf_of(self, separators: tuple[str, ...], texts: Sequence[str]) -> _Leaf:
        """Return the leaf for a line's leading tokens; add it if it is new."""
        first = separators, len(texts)
        node, path = self._root.get(first), []
        for depth, text in enumerate(texts):
            children: _Node = (
                {node.path[depth]: node} if isinstance(node, _Leaf) else node or {}
            )
            path.append(_branch_of(children, text))
            node = children.get(path[-1])
        if not isinstance(node, _Leaf):
            self._insert(first, node := _Leaf(tuple(path)))
        return node

    def _insert(self, key: Hashable, leaf: _Leaf) -> None:
        """Add a leaf, and the nodes that it shares with an existing one."""
        parent = self._root
        for depth, branch in enumerate(leaf.path):
            if (child := parent.get(key)) is None:
                break
            if isinstance(child, _Leaf):
                child = parent[key] = {child.path[depth]: child}
            parent, key = child, branch
        parent[key] = leaf


@lru_cache(SHARED_SEPARATORS_MAX)
def _shared(separators: tuple[str, ...]) -> tuple[str, ...]:
    """Return the first equal tuple, so that the pods of a service need only one."""
    return separators


def _branch_of(children: _Node, text: str) -> str:
    """Return the key of the child for a token, which may not exist yet."""
    if text in children:
        return text
    if WILDCARD in children:
        return WILDCARD
    varies = not _NUMBERS.isdisjoint(text) or len(children) >= CHILDREN_MAX - 1
    return WILDCARD if varies else text


def _most_similar(
    clusters: Sequence[LineCluster], tokens: Tokens
) -> LineCluster | None:
    """Return the cluster that shares the most tokens with a line.

    Of equally good clusters, the one with the most wildcards wins. The result is None
    if no cluster reaches `SIMILARITY_MIN`.
    """
    texts, fixed_count = tokens.texts, tokens.fixed_count
    best: tuple[int, int] = (0, -1)
    found = None
    equal_min = SIMILARITY_MIN * (len(texts) + fixed_count) - fixed_count
    for cluster in clusters:
        equal = sum(map(str.__eq__, cluster.texts, texts))
        rank = (equal, cluster.texts.count(WILDCARD))
        if equal >= equal_min and rank > best:
            best, found = rank, cluster
    return found


def _generalise(cluster: LineCluster, texts: Sequence[str]) -> None:
    cluster.texts = tuple(
        mine if mine == other else WILDCARD
        for mine, other in zip(cluster.texts, texts, strict=True)
    )
