"""Drain: group lines that differ only in a few tokens.

A tree finds candidates by the number of tokens and then by each token, with one branch
for tokens that vary. The line joins the most similar candidate, and tokens that differ
become wildcards. He, Zhu, Zheng, Lyu: "Drain: an online log parsing approach with fixed
depth tree", 2017.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

import msgspec

WILDCARD = "<_>"
LINE_CHARS_MAX = 3_000
TOKENS_MIN, TOKENS_MAX = 4, 80
LOGFMT_PAIRS_MIN = 2

_TOKEN = re.compile(r"([\w\-.:/]+|[^\w\s])(\s*)")
_PAIR = re.compile(r'([^\s="]++)=("(?:[^"\\]|\\.)*+"|[^\s"]*)(?:\s+|$)')
_TIME_KEYS = {"ts", "t", "time", "timestamp", "traceID"}
_REPEATED = re.compile(r"<_>(?: ?<_>)+")


class _Message(msgspec.Struct, gc=False):
    log: object = None
    message: object = None
    msg: object = None
    msg_: object = None
    _msg: object = None
    content: object = None


_decoder = msgspec.json.Decoder(_Message)


@dataclass(frozen=True, slots=True)
class Tokens:
    """The tokens of a line, and the text after each: "", " " or "="."""

    texts: Sequence[str]
    after: Sequence[str]


def tokens_of(line: str) -> Tokens | None:
    """Return the tokens of a line; None if it has too many characters or tokens.

    Of a JSON line only the message is used. A line of `key=value` pairs is split into
    keys and values, any other at spaces and punctuation except `_-.:/`.
    """
    if len(line) > LINE_CHARS_MAX:
        return None
    if line[:1] == "{":
        tokens = _plain(_message_of(line) or "")
    else:
        tokens = _logfmt(line) or _plain(line)
    return tokens if TOKENS_MIN <= len(tokens.texts) <= TOKENS_MAX else None


def text_of(texts: Sequence[str], after: Sequence[str]) -> str:
    """Return the pattern's text; neighbouring wildcards become one."""
    joined = "".join(piece for pair in zip(texts, after, strict=True) for piece in pair)
    return _REPEATED.sub(WILDCARD, joined.strip())


def _message_of(line: str) -> str | None:
    try:
        found = _decoder.decode(line)
    except (msgspec.MsgspecError, RecursionError, UnicodeError):
        return None
    given = (getattr(found, name) for name in _Message.__struct_fields__)
    return next((each for each in given if isinstance(each, str)), None)


def _plain(line: str) -> Tokens:
    found = _TOKEN.findall(line)
    return Tokens(
        [text for text, _ in found], [" " if space else "" for _, space in found]
    )


def _logfmt(line: str) -> Tokens | None:
    """Return keys and values if the line has only pairs."""
    texts: list[str] = []
    at = 0
    # Each pair must begin where the one before ends, because a search for the next
    # one takes time quadratic in the length of a word.
    while (pair := _PAIR.match(line, at)) is not None:
        at = pair.end()
        key, value = pair.groups()
        texts += (key, WILDCARD if key in _TIME_KEYS else value)
    if at != len(line) or len(texts) < 2 * LOGFMT_PAIRS_MIN:
        return None
    return Tokens(texts, ["=", " "] * (len(texts) // 2))


CLUSTERS_MAX = 300
"""The most clusters of a tree; beyond it, the least recently seen is removed."""

DEPTH_MAX = 28
"""The tree compares at most this many tokens."""

CHILDREN_MAX = 15
SIMILARITY_MIN = 0.3

_NUMBERS = frozenset("0123456789")


@dataclass(slots=True, eq=False)
class Cluster:
    """Lines with one pattern.

    Attributes:
        texts: the tokens; WILDCARD where lines differ.
        after: the text between each token and the next.
        samples: number of lines by time interval.
        seen_ns: when the last line arrived, by the monotonic clock.
    """

    texts: list[str]
    after: Sequence[str]
    samples: dict[int, float] = field(default_factory=dict)
    seen_ns: int = 0


@dataclass(slots=True, eq=False)
class _Node:
    children: "dict[str, _Node]" = field(default_factory=dict)
    clusters: list[Cluster] = field(default_factory=list)


class Drain:
    """The clusters of one stream and level, in limited memory."""

    def __init__(self) -> None:
        self._by_length: dict[int, _Node] = {}
        # Least recently seen first, each with the tokens that lead to its leaf.
        self._seen: dict[Cluster, Sequence[str]] = {}

    def __len__(self) -> int:
        return len(self._seen)

    def __iter__(self) -> Iterator[Cluster]:
        return iter(tuple(self._seen))

    def add(self, tokens: Tokens) -> Cluster:
        """Add a line and return its cluster."""
        leaf = self._leaf_of(tokens.texts)
        cluster = _most_similar(leaf.clusters, tokens.texts)
        if cluster is None:
            cluster = Cluster(list(tokens.texts), tokens.after)
            leaf.clusters.append(cluster)
        else:
            _generalise(cluster, tokens.texts)
        self._seen[cluster] = self._seen.pop(cluster, tokens.texts)
        if len(self._seen) > CLUSTERS_MAX:
            self.remove(next(iter(self._seen)))
        return cluster

    def remove(self, cluster: Cluster) -> None:
        """Remove a cluster, and the branch of the tree that leads to no other."""
        texts = self._seen.pop(cluster)
        node, path = self._by_length[len(texts)], []
        for text in texts[: min(DEPTH_MAX, len(texts) - 1)]:
            key = text if text in node.children else WILDCARD
            path.append((node, key))
            node = node.children[key]
        node.clusters.remove(cluster)
        while path and not (node.clusters or node.children):
            node, key = path.pop()
            del node.children[key]

    def _leaf_of(self, texts: Sequence[str]) -> _Node:
        node = self._by_length.setdefault(len(texts), _Node())
        for text in texts[: min(DEPTH_MAX, len(texts) - 1)]:
            node = _child_of(node, text)
        return node


def _child_of(node: _Node, text: str) -> _Node:
    children = node.children
    child = children.get(text) or children.get(WILDCARD)
    if child is not None:
        return child
    varies = not _NUMBERS.isdisjoint(text) or len(children) >= CHILDREN_MAX - 1
    return children.setdefault(WILDCARD if varies else text, _Node())


def _most_similar(clusters: Sequence[Cluster], texts: Sequence[str]) -> Cluster | None:
    """Return the cluster with the most equal tokens; of several, most wildcards win."""
    best: tuple[int, int] = (0, -1)
    found = None
    least = SIMILARITY_MIN * len(texts)
    for cluster in clusters:
        equal = sum(map(str.__eq__, cluster.texts, texts))
        rank = (equal, cluster.texts.count(WILDCARD))
        if equal >= least and rank > best:
            best, found = rank, cluster
    return found


def _generalise(cluster: Cluster, texts: Sequence[str]) -> None:
    cluster.texts = [
        mine if mine == other else WILDCARD
        for mine, other in zip(cluster.texts, texts, strict=True)
    ]
