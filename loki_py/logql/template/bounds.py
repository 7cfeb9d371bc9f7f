"""Limits on the text that templates and parsers produce. Pure."""

from collections.abc import Iterable
from dataclasses import dataclass
from io import StringIO
from sys import getsizeof

from loki_py.base.runtime.checkpoints import reserve
from loki_py.errors import LimitExceeded
from loki_py.logql.template.errors import CallFailed
from loki_py.logql.template.utf8 import size_of

TEXT_BYTES_MAX = 4 * 1024 * 1024
"""The maximum output of a function, or of a whole template, for one line."""

INTERMEDIATE_BYTES_MAX = 16 * 1024 * 1024
"""The maximum total size of all function results in a template, for one line."""

OUTPUT_BYTES_MAX = 64 * 1024 * 1024
"""The maximum total template output for one response, or for one batch of lines."""

OUTPUT_COPIES = 3
"""While output is rendered and joined, it takes this many times its size."""

LABELS_BYTES_MAX = 256 * 1024 * 1024
"""The maximum total size of parsed labels for one response, or one batch of lines.

Repeated stages can copy each line many times.
"""

COLUMNS_MIN, CELLS_MAX = 256, 1 << 18
"""A batch of lines with more than COLUMNS_MIN label columns has at most CELLS_MAX cells
in them, whether or not these hold values."""


class TemplatesTooLarge(LimitExceeded):
    """Template or parser output exceeds its memory limit; fewer lines may fit."""

    status = 400


def checked_size(size: int) -> int:
    """Return the size of a string to be built; raise CallFailed if it is too large."""
    if size > TEXT_BYTES_MAX:
        raise CallFailed(f"text of {size} bytes is longer than {TEXT_BYTES_MAX}")
    return size


def collected(parts: Iterable[str], separator: str = "") -> str:
    """Join the parts; raise CallFailed as soon as the text is too large."""
    text = StringIO()
    size = 0
    for part in parts:
        if size:
            text.write(separator)
        size = checked_size(size + size_of(part) + len(separator))
        text.write(part)
    return text.getvalue()


def memory_of(text: str) -> int:
    """Return the memory size of a string; approximated by its length if it is short."""
    return getsizeof(text) if len(text) > 1024 else len(text)


@dataclass(slots=True)
class OutputBudget:
    """Counts the bytes that templates produce for a batch of `lines` lines."""

    lines: int
    size: int = 0

    def add(self, size: int) -> None:
        self.size += size
        if self.size > OUTPUT_BYTES_MAX:
            raise TemplatesTooLarge(
                f"templates produce {self.size} or more bytes for {self.lines} lines, "
                f"which is more than {OUTPUT_BYTES_MAX} at once; consider shorter "
                "output or a lower limit"
            )
        if self.size >> 20 != (self.size - size) >> 20:
            reserve(OUTPUT_COPIES * self.size)


def check_labels(size: int, *, lines: int) -> None:
    """Raise TemplatesTooLarge if the labels of these lines exceed LABELS_BYTES_MAX."""
    if size > LABELS_BYTES_MAX:
        raise TemplatesTooLarge(
            f"parsers extract {size} bytes of labels from {lines} lines, which is more "
            f"than {LABELS_BYTES_MAX} at once; consider fewer stages or a lower limit"
        )


def check_columns(count: int, *, lines: int) -> None:
    """Raise TemplatesTooLarge if fewer lines at once should get so many columns."""
    if count > COLUMNS_MIN and lines > 1 and count * lines > CELLS_MAX:
        raise TemplatesTooLarge(
            f"{lines} lines have {count} labels that are read by name, which is "
            f"more than {CELLS_MAX} values at once; consider fewer stages"
        )
