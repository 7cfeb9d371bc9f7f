"""Drain: group lines that differ only in a few tokens.

A tree finds the candidate clusters for a line, first by the text between its tokens and
then token by token; each node has one branch for all tokens that vary. The line joins
the most similar candidate, and tokens that differ become wildcards. He, Zhu, Zheng,
Lyu: "Drain: an online log parsing approach with fixed depth tree", 2017.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from loki_py.analysis.patterns.tokens import WILDCARD, Tokens, text_of

CLUSTERS_MAX = 300
"""Maximum clusters per tree; beyond it, the least recently seen is evicted."""

CHILDREN_MAX = 15
SIMILARITY_MIN = 0.3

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

    texts: list[str]
    separators: tuple[str, ...]
    samples: dict[int, float] = field(default_factory=dict)
    seen_ns: int = 0

    @property
    def pattern(self) -> str:
        return text_of(self.texts, self.separators)


@dataclass(slots=True, eq=False)
class _Node:
    children: "dict[str, _Node]" = field(default_factory=dict)
    clusters: list[LineCluster] = field(default_factory=list)


class Drain:
    """The clusters of one stream and level, in limited memory."""

    def __init__(self) -> None:
        self._roots: dict[tuple[str, ...], _Node] = {}
        # Maps each cluster to the branch keys that lead to its leaf of the tree. The
        # least recently seen cluster comes first.
        self._seen: dict[LineCluster, Sequence[str]] = {}

    def __len__(self) -> int:
        return len(self._seen)

    def __iter__(self) -> Iterator[LineCluster]:
        return iter(tuple(self._seen))

    def add(self, tokens: Tokens) -> LineCluster:
        """Add a line and return its cluster."""
        leaf, branches = self._roots.setdefault(tokens.separators, _Node()), []
        for text in tokens.path:
            branches.append(_branch_of(leaf, text))
            leaf = leaf.children[branches[-1]]
        cluster = _most_similar(leaf.clusters, tokens)
        if cluster is None:
            cluster = LineCluster(list(tokens.texts), tokens.separators)
            leaf.clusters.append(cluster)
        else:
            _generalise(cluster, tokens.texts)
        self._seen[cluster] = self._seen.pop(cluster, branches)
        if len(self._seen) > CLUSTERS_MAX:
            self.remove(next(iter(self._seen)))
        return cluster

    def remove(self, cluster: LineCluster) -> None:
        """Remove a cluster, and prune the tree nodes that become empty."""
        node = root = self._roots[cluster.separators]
        path = []
        for key in self._seen.pop(cluster):
            path.append((node, key))
            node = node.children[key]
        node.clusters.remove(cluster)
        while path and not (node.clusters or node.children):
            node, key = path.pop()
            del node.children[key]
        if not (root.clusters or root.children):
            del self._roots[cluster.separators]


def _branch_of(node: _Node, text: str) -> str:
    """Return the key of the node's child for a token, adding the child if needed."""
    children = node.children
    if text in children:
        return text
    if WILDCARD in children:
        return WILDCARD
    varies = not _NUMBERS.isdisjoint(text) or len(children) >= CHILDREN_MAX - 1
    key = WILDCARD if varies else text
    children[key] = _Node()
    return key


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
    cluster.texts = [
        mine if mine == other else WILDCARD
        for mine, other in zip(cluster.texts, texts, strict=True)
    ]
