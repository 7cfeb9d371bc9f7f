"""What decoders report about a source: findings, line counts and messages. Pure."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import TYPE_CHECKING

from loki_py.importing.options import Contradiction

if TYPE_CHECKING:  # the client commands import this module, and must start quickly
    import numpy as np
    import numpy.typing as npt

MESSAGES_MAX = 10
"""Maximum problems, and warnings, shown per source; further ones are only counted."""

type LineNumbers = Sequence[int] | npt.NDArray[np.int64]


class Skip(StrEnum):
    """Why a line is in no entry."""

    EMPTY = "empty"
    HEADER = "in headers"
    TOO_LONG = "too long"
    NO_TIME = "without a time"
    INVALID = "invalid"
    SOURCE_STOPPED = "in files that were skipped or stopped"


@dataclass(slots=True)
class LineCounts:
    """What became of the lines that were read.

    A record of a JSON document, of Parquet or of OTLP counts as one line.

    Attributes:
        entries: lines that begin an entry.
        joined: lines that continue an entry.
    """

    read: int = 0
    entries: int = 0
    joined: int = 0
    skipped: Counter[Skip] = field(default_factory=Counter)

    @property
    def undecided(self) -> int:
        """The lines that are still being decoded; 0 at the end of a source."""
        return self.read - self.entries - self.joined - self.skipped.total()

    def add(self, other: LineCounts) -> None:
        self.read += other.read
        self.entries += other.entries
        self.joined += other.joined
        self.skipped += other.skipped

    def __str__(self) -> str:
        reasons = [f"{self.skipped[why]} {why}" for why in Skip if self.skipped[why]]
        details = f" ({', '.join(reasons)})" if reasons else ""
        return (
            f"{self.read} read, {self.entries} begin an entry, {self.joined} joined to "
            f"one, {self.skipped.total()} skipped{details}"
        )


@dataclass(slots=True)
class _Message:
    member: str
    text: str
    first_line: str = ""
    lines_count: int = 0

    def __str__(self) -> str:
        more = f" and {self.lines_count - 1} more" if self.lines_count > 1 else ""
        return ": ".join(filter(None, [self.member, self.first_line + more, self.text]))


@dataclass(slots=True)
class _Messages:
    """Messages in the order of their first occurrence; equal ones are merged."""

    known: dict[tuple[str, str], _Message] = field(default_factory=dict)
    dropped: int = 0

    def add(self, message: _Message) -> None:
        if before := self.known.get(key := (message.member, message.text)):
            before.lines_count += message.lines_count
        elif len(self.known) < MESSAGES_MAX:
            self.known[key] = message
        else:
            self.dropped += 1

    def texts(self, kind: str) -> dict[str, str]:
        """Return the messages, by keys that stay the same while their counts grow."""
        texts = {
            f"{member}: {text}": str(each)
            for (member, text), each in self.known.items()
        }
        if self.dropped:
            texts[kind] = f"{self.dropped} further {kind} are not shown"
        return texts


@dataclass(slots=True)
class Notes:
    """What the decoders report about one source.

    Attributes:
        recognized: what was detected, such as format and time; shown by a dry run.
        read_bytes: bytes read from the source, before decompression.
        lost: entries that were left out, each reported as a problem.
        member: the file of an archive that is being read.
        unit: what the numbers in messages count, such as `line` or `record`.
        uses_machine_zone: whether a time was read in the zone of this machine.
    """

    recognized: dict[str, str] = field(default_factory=dict)
    read_bytes: int = 0
    lines: LineCounts = field(default_factory=LineCounts)
    lost: int = 0
    member: str = ""
    unit: str = "line"
    uses_machine_zone: bool = False
    _problems: _Messages = field(default_factory=_Messages)
    _warnings: _Messages = field(default_factory=_Messages)

    @property
    def problems(self) -> list[str]:
        """Error messages; any of them makes the import fail at its end."""
        return [*self._problems.texts("problems").values()]

    @property
    def warnings(self) -> list[str]:
        """Messages about data that was imported, but perhaps not as intended."""
        return [*self._warnings.texts("warnings").values()]

    @property
    def messages(self) -> dict[str, str]:
        """Warnings and problems, by keys that stay the same while their counts grow."""
        return self._warnings.texts("warnings") | self._problems.texts("problems")

    def fail(self, text: str) -> None:
        self._problems.add(_Message(self.member, text))

    def lose(self, lines: LineNumbers, why: Skip, text: str) -> None:
        """Report that the entries in these lines are left out."""
        self.lost += len(lines)
        self.lines.skipped[why] += len(lines)
        if len(lines):
            self._problems.add(self._about(lines, text))

    def warn(self, text: str) -> None:
        self._warnings.add(_Message(self.member, text))

    def warn_about(self, lines: LineNumbers, text: str) -> None:
        """Warn about the lines with these numbers, if there are any."""
        if len(lines):
            self._warnings.add(self._about(lines, text))

    def contradiction(self, line: int, text: str) -> Contradiction:
        """Return the error that stops the file at this line."""
        return Contradiction(f"{self.unit} {line}: {text}")

    def _about(self, lines: LineNumbers, text: str) -> _Message:
        return _Message(self.member, text, f"{self.unit} {lines[0]}", len(lines))
