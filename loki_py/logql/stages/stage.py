"""The interface of pipeline stages: their inputs and their declared effects."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto

from loki_py.logql.exec.frame import Frame, Mask
from loki_py.logql.shapes.rule import ShapeRule

type Apply = Callable[[Frame], None]
"""Change a frame in place: filter rows, set labels, replace lines.

The outcome for a row depends only on that row: a query may batch rows in any way, run
stages on several threads, and process some rows twice.
"""

type Test = Callable[[Frame, Mask], Mask]
"""Maps (frame, rows to test) to the rows that pass; may set errors."""

type Names = frozenset[str] | None
"""Label names; None stands for every name."""

NO_NAMES: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class Hints:
    """Query-wide hints for parsers.

    Attributes:
        required: the only labels that can matter to the result; None for all. A
            parser stops reading a line once it has found all of them.
        preserve_error: whether rows with a parse error are returned instead of failing
            the query.
        filters: label filters, keyed by the single label that each reads. A parser
            applies a filter as soon as it sets that label.
    """

    required: Names = None
    preserve_error: bool = False
    filters: Mapping[str, Test] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Wants:
    """The parts of a stage's output that later stages and the result read.

    Attributes:
        labels: label names, including error labels; None for all.
        line: whether the line is read.
    """

    labels: Names
    line: bool
    hints: Hints = field(default_factory=Hints)

    def label(self, name: str) -> bool:
        return self.labels is None or name in self.labels


class Writes(Enum):
    """What a stage may put into the line, or into labels."""

    NOTHING = auto()
    PARTS_OF_LINE = auto()
    """Only substrings of the line, possibly with JSON or logfmt escapes decoded."""
    ANYTHING = auto()


@dataclass(frozen=True, slots=True)
class Effects:
    """What a stage reads and changes. All optimizations are based only on this.

    The defaults assume the worst, so an omission makes a query slower, never wrong.
    Setting the error labels does not count as writing labels.

    Attributes:
        reads_labels: the labels whose values it uses.
        reads_entry: whether it uses the line or the timestamp.
        writes_labels: what it may put into labels; PARTS_OF_LINE marks a parser.
        alters_labels: whether it may change or remove a label that is already set.
        drops_rows: whether it filters rows; applying `Hints.filters` does not count.
        is_slow: whether it may take long per line, so that batches must be small.
        is_repeatable: whether it treats an entry the same at any time, so that results
            may be cached. A template that calls `now` does not.
        names_its_labels: whether the query names every label that it writes. If not,
            batches are small, because lines may have thousands of fields.
        keeps_only: the only labels that remain after it.
        always_drops: the labels that it removes from every row.
        allows_filter_pushdown: whether label filters after this stage may be applied by
            parsers before it, even though the stage alters labels. Such a pushdown
            changes results, so it is allowed only where Loki does the same.
    """

    reads_labels: Names = None
    reads_entry: bool = True
    writes_line: Writes = Writes.ANYTHING
    writes_labels: Writes = Writes.ANYTHING
    alters_labels: bool = True
    drops_rows: bool = True
    is_slow: bool = True
    is_repeatable: bool = False
    names_its_labels: bool = False
    keeps_only: Names = None
    always_drops: frozenset[str] = NO_NAMES
    allows_filter_pushdown: bool = False

    @property
    def changes_line(self) -> bool:
        return self.writes_line is not Writes.NOTHING

    @property
    def is_parser(self) -> bool:
        return self.writes_labels is Writes.PARTS_OF_LINE

    @property
    def writes_unnamed_labels(self) -> bool:
        return self.writes_labels is not Writes.NOTHING and not self.names_its_labels

    @property
    def needs_only_labels(self) -> bool:
        """Whether the stage only filters by labels or removes labels."""
        writes = self.changes_line or self.writes_labels is not Writes.NOTHING
        return not (self.reads_entry or writes)

    def wants_before(self, after: Wants) -> Wants:
        """Return what the stage and all later ones read."""
        labels = common(after.labels, self.keeps_only)
        if labels is not None:
            labels -= self.always_drops
        labels = union(labels, self.reads_labels)
        return Wants(labels, after.line or self.reads_entry, after.hints)


@dataclass(frozen=True, slots=True)
class StageKind[Node]:
    """The implementation of a stage; `registry.STAGES` lists them all.

    Attributes:
        node: the stage's class in the syntax tree.
        build: compiles the stage; the compiled stage may omit output that no later
            stage reads.
        on_shapes: for a stage that reads lines, returns how it runs on their shapes.
            The default is None: the lines are read.
    """

    node: type[Node]
    build: Callable[[Node, Wants], Apply]
    effects: Callable[[Node], Effects] = lambda _: Effects()
    on_shapes: Callable[[Node, Wants], ShapeRule | None] = lambda *_: None


def union(a: Names, b: Names) -> Names:
    return None if a is None or b is None else a | b


def common(a: Names, b: Names) -> Names:
    if a is None or b is None:
        return b if a is None else a
    return a & b
