"""Split lines into tokens, and join tokens into patterns that match their lines.

A line is `separators[0] tokens[0] separators[1] … separators[-1]`, exactly. Any token
may become a wildcard. The filter `|>` takes the first occurrence of each literal and
does not backtrack, so every split keeps these invariants:

- No token is empty; only the first and the last separator may be empty.
- The text of a separator does not also occur within the token before it.
- No separator contains text that `|>` would read as a capture.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass

WILDCARD = "<_>"
LINE_CHARS_MAX = 3_000
TOKENS_MIN, TOKENS_MAX = 4, 80
LOGFMT_PAIRS_MIN = 2

PATH_WORDS_MAX = 28
PATH_VALUES_MAX = 14
"""How many words of plain text, or logfmt values, select a branch of the Drain tree."""

_STRING = r'(?:[^"\\]|\\.)*+'
_WORD = re.compile(r"([\w\-.:/<>]+)")
_PAIR = re.compile(rf'([^\s="]++)=("{_STRING}"|[^\s"]*)(?:\s+|$)')
_MESSAGE = re.compile(rf'"(?:log|message|msg|msg_|_msg|content)"\s*+:\s*+"({_STRING})"')
_JSON_PART = re.compile(rf'"({_STRING})("\s*+:|"|\\?\Z)|([\w.+-]+)', re.DOTALL)
_CAPTURE = re.compile(r"<[a-zA-Z_][a-zA-Z0-9_]*>")
_TIME_KEYS = {"ts", "t", "time", "timestamp", "traceID"}


@dataclass(frozen=True, slots=True)
class Tokens:
    """A split line.

    Attributes:
        texts: the tokens; WILDCARD for those that are known to vary.
        separators: the text around the tokens; lines can share a pattern only if their
            separators are equal.
        path: the leading tokens, which select the branch of the Drain tree; they should
            be equal within a pattern, unless they look variable.
        fixed_count: the number of keys and punctuation marks in the separators; each
            counts as a matching token when lines are compared.
    """

    texts: Sequence[str]
    separators: tuple[str, ...]
    path: Sequence[str]
    fixed_count: int


def tokens_of(line: str) -> Tokens | None:
    """Split a line; None if it is too short or too long for a pattern.

    The tokens of a JSON line are the words of its message, or its values if it has no
    message. A logfmt line is split into its values, and any other line into its words.
    """
    if len(line) > LINE_CHARS_MAX:
        return None
    if line[:1] == "{" and line.rstrip()[-1] == "}":
        tokens = _json_message(line) or _json_values(line) or _words(line)
    else:
        tokens = _logfmt(line) or _words(line)
    count = len(tokens.texts)
    fits = 0 < count <= TOKENS_MAX and count + tokens.fixed_count >= TOKENS_MIN
    return tokens if fits else None


def text_of(texts: Sequence[str], separators: Sequence[str]) -> str:
    """Join tokens and separators into the text of a pattern.

    Wildcards with a space between them are merged, unless more words follow. Those
    words could match too early, within the text that the merged wildcard stands for.
    """
    parts = [separators[-1]]
    may_merge = bool(separators[-1].strip(" ")) or not separators[-1]
    for at in reversed(range(len(texts))):
        before = separators[at]
        is_pair = at > 0 and texts[at - 1] == texts[at] == WILDCARD
        if not (may_merge and is_pair and before == " "):
            parts += (texts[at], before)
            may_merge = bool(before.strip(" "))
    return "".join(reversed(parts))


def _words(text: str) -> Tokens:
    parts = _WORD.split(text)
    texts, separators = parts[1::2], tuple(parts[::2])
    if "<" in text:
        texts = list(map(_literal_of, texts))
    punctuation = "".join("".join(separators).split())
    path = texts[: min(PATH_WORDS_MAX, len(texts) - 1)]
    return Tokens(texts, separators, path, len(punctuation))


def _json_message(line: str) -> Tokens | None:
    """Tokenize a JSON line's message field; the JSON around it becomes wildcards."""
    found = _MESSAGE.search(line)
    if found is None:
        return None
    words = _words(found[1])
    if not 0 < len(words.texts) <= TOKENS_MAX - 2:
        return None
    first, *inner, last = words.separators
    first = line[found.start() : found.start(1)] + first
    if line.find(first) != found.start():
        return None
    texts = [WILDCARD, *words.texts, WILDCARD]
    separators = ("", first, *inner, f'{last}"', "")
    return Tokens(
        texts, separators, words.texts[:PATH_WORDS_MAX], words.fixed_count + 1
    )


def _json_values(line: str) -> Tokens | None:
    """Tokenize JSON values; at TOKENS_MAX, the rest of the line becomes a wildcard."""
    spans: list[tuple[int, int, bool]] = []
    key = ""
    for part in _JSON_PART.finditer(line):
        if part[3] is None and part[2].endswith(":"):
            key = part[1]
            continue
        start, end = part.span(1 if part[3] is None else 3)
        if len(spans) == TOKENS_MAX - 1:
            spans.append((start, len(line), True))
            break
        if start < end:
            spans.append((start, end, key in _TIME_KEYS))
    return _split_at(line, spans, path_max=0)


def _logfmt(line: str) -> Tokens | None:
    """Tokenize the values of a logfmt line; None unless it has only key=value pairs."""
    spans: list[tuple[int, int, bool]] = []
    at = 0
    # Use `match`, not `search`, so each pair must begin where the previous one ends. A
    # search would retry at every character of a word, which takes quadratic time.
    while (pair := _PAIR.match(line, at)) is not None:
        at = pair.end()
        if pair[2]:
            spans.append((*pair.span(2), pair[1] in _TIME_KEYS))
    if at != len(line) or len(spans) < LOGFMT_PAIRS_MIN:
        return None
    return _split_at(line, spans, path_max=min(PATH_VALUES_MAX, len(spans) - 1))


def _split_at(
    line: str, spans: Sequence[tuple[int, int, bool]], *, path_max: int
) -> Tokens | None:
    """Split a line at the given (start, end, is variable) spans.

    Returns None if the split would break an invariant listed in the module docstring.
    """
    starts = [*(start for start, _, _ in spans), len(line)]
    separators = [line[: starts[0]]]
    for (start, end, _), following in zip(spans, starts[1:], strict=True):
        separators.append(line[end:following])
        if end < len(line) and line.find(separators[-1], start) != end:
            return None
    texts = [WILDCARD if varies else line[start:end] for start, end, varies in spans]
    if "<" in line:
        if any("<" in each or ">" in each for each in separators):
            return None
        texts = list(map(_literal_of, texts))
    return Tokens(texts, tuple(separators), texts[:path_max], len(texts))


def _literal_of(token: str) -> str:
    return WILDCARD if _CAPTURE.search(token) else token
