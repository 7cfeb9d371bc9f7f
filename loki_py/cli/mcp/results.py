"""The result of a tool, as JSON of a bounded size.

JSON keeps log text apart from what the server says: a line cannot end its string.
"""

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.cli.mcp.selection import Selection
from loki_py.model.partial_responses import WARNING_PREFIX

RESULT_BYTES_MAX = 7_500
"""The size of a result within the protocol's message, where it is escaped again."""

TEXT_BYTES_MAX = 400
LINK_CHARS_MAX = 2_500
WARNINGS_MAX = 2


@dataclass(frozen=True, slots=True)
class Result:
    """Items, the most important first.

    Attributes:
        name: the key of the items.
        view: the state of the web UI that shows the same.
        facts: further keys, of a small size.
        sort_key: the key by which the items that fit are sorted, if any.
        items_count: how many there are, if `items` has only the first.
    """

    name: str
    items: Sequence[Mapping[str, Any]]
    view: Mapping[str, str]
    warnings: Sequence[str]
    facts: Mapping[str, Any] = field(default_factory=dict)
    sort_key: str = ""
    items_count: int = 0

    def encode(self, selection: Selection, link: str) -> str:
        """Return as many items as fit; `omitted` counts the others."""
        fitting: list[Mapping[str, Any]] = []
        body: dict[str, Any] = {
            "start": print_time(selection.start_ns),
            "end": print_time(selection.end_ns),
            **self.facts,
            self.name: fitting,
            "omitted": self.items_count or len(self.items),
            "link": link if len(link) <= LINK_CHARS_MAX else link.partition("?")[0],
        }
        if self.warnings:
            texts = [*dict.fromkeys(self.warnings)]
            texts.sort(key=lambda text: not text.startswith(WARNING_PREFIX))
            body["warnings"] = [*map(shortened, texts[:WARNINGS_MAX])]
        room = RESULT_BYTES_MAX - _size_of(body)
        for item in self.items:
            if (room := room - _size_of(item)) < 0:
                break
            fitting.append(item)
        body["omitted"] -= len(fitting)
        if self.sort_key:
            fitting.sort(key=lambda item: item[self.sort_key])
        return msgspec.json.encode(body).decode()


def shortened(text: str, bytes_max: int = TEXT_BYTES_MAX) -> str:
    """Cut text, so that it takes at most this many bytes of a result."""
    ends = range(1, min(len(text), bytes_max) + 1)
    end = bisect_right(ends, bytes_max, key=lambda end: _size_of(text[:end]))
    return text[:end] + "…" * (end < len(text))


def _size_of(value: object) -> int:
    return len(msgspec.json.encode(msgspec.json.encode(value).decode()))
