"""`| line_format` and `| label_format`: templates on columns.

A template is cut into independent parts, and each part is evaluated once for each
distinct input.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, fields, is_dataclass
from functools import lru_cache

import polars as pl

from loki_py.logql import ast
from loki_py.logql.exec.codes import codes_of, combined
from loki_py.logql.exec.frame import (
    ERROR,
    ERROR_DETAILS,
    NULL,
    Frame,
    Mask,
    constant,
    or_empty,
    present_in,
)
from loki_py.logql.exec.frame import LINE as MADE_LINE
from loki_py.logql.stages.stage import (
    NO_NAMES,
    Apply,
    Effects,
    Names,
    StageKind,
    Wants,
    Writes,
    union,
)
from loki_py.logql.template import bounds, nodes
from loki_py.logql.template.bounds import TEXT_BYTES_MAX, OutputBudget
from loki_py.logql.template.errors import TemplateError
from loki_py.logql.template.template import (
    LABEL,
    LINE,
    TemplateInputs,
    compile_template,
    outcomes_of,
)
from loki_py.logql.template.utf8 import size_of, valid

TEMPLATE_ERROR = "TemplateFormatErr"
LINE_FUNCTION, TIME_FUNCTION = "__line__", "__timestamp__"
_ENTRY_FUNCTIONS = frozenset({LINE_FUNCTION, TIME_FUNCTION})
_TEMPLATES_CACHED_MAX = 100


@dataclass(frozen=True, slots=True)
class TemplatePart:
    """A sequence of template nodes that can be evaluated on its own.

    Attributes:
        names: the labels that the nodes read; None if they may read any label.
        functions: the functions that the nodes call.
    """

    body: tuple[nodes.Node, ...]
    names: Names
    functions: frozenset[str]

    @classmethod
    def of(cls, *body: nodes.Node) -> TemplatePart:
        names: set[str] = set()
        functions: set[str] = set()
        reads_all = False
        for node in _nodes_in(body):
            match node:
                case nodes.Path(_, nodes.Variable(_, "."), (name, *_)):
                    names.add(name)
                case nodes.Variable(_, "." | "$"):
                    reads_all = True
                case nodes.Call():  # the called template may read anything
                    reads_all = True
                    functions |= _ENTRY_FUNCTIONS
                case nodes.Function(_, name):
                    functions.add(name)
        return cls(body, None if reads_all else frozenset(names), frozenset(functions))

    @property
    def field(self) -> str | None:
        """The label's name if the whole part is `{{.name}}`.

        LINE_FUNCTION if the whole part is `{{__line__}}`; None for any other part.
        """
        match self.body:
            case (nodes.Action(nodes.Pipe(_, (nodes.Command(_, (only,)),), ())),):
                if only == nodes.Function(only.at, LINE_FUNCTION):
                    return LINE_FUNCTION
                if self.names and len(self.names) == 1:
                    (name,) = self.names
                    return name if str(only) == f".{name}" else None
        return None

    @property
    def is_independent(self) -> bool:
        """Whether the rest of the template can be evaluated without this part."""
        return self.names is not None and not any(
            isinstance(node, nodes.Action) and node.pipe.variables for node in self.body
        )


def _nodes_in(node: object) -> Iterator[object]:
    """Yield a template node and all its descendants, except the `.` of `.a`."""
    yield node
    children: Iterable[object] = ()
    if isinstance(node, tuple):
        children = node
    elif isinstance(node, nodes.Path) and str(node.operand) == ".":
        pass
    elif is_dataclass(node):
        children = [getattr(node, field.name) for field in fields(node)]
    for child in children:
        yield from _nodes_in(child)


@dataclass(frozen=True, slots=True)
class Rendered:
    """A template's output for some rows.

    Attributes:
        texts: each row's output; null where the template failed.
        details: each row's error message; null where the template succeeded.
        size: the bytes of all texts.
    """

    texts: pl.Series
    details: pl.Series
    size: int = 0


class FrameTemplate:
    """A compiled template that is rendered for all rows of a frame.

    Attributes:
        reads: the labels that it reads; None if that is not known.
        reads_entry: whether it reads the line or the timestamp.
        reads_clock: whether it calls `now`.
    """

    def __init__(self, source: str, *, name: str) -> None:
        self._tree = compile_template(source, name=name)
        self._whole = TemplatePart.of(*self._tree.body)
        self.reads = self._whole.names
        self.reads_entry = bool(self._whole.functions & _ENTRY_FUNCTIONS)
        bodies = self._tree.body, *self._tree.definitions.values()
        self.reads_clock = any("now" in TemplatePart.of(*b).functions for b in bodies)
        self._parts = [self._whole]
        parts = [TemplatePart.of(node) for node in self._tree.body]
        if len(parts) > 1 and all(part.is_independent for part in parts):
            self._parts = parts

    def fill(self, frame: Frame, *, size: int = 0) -> Rendered:
        """Render the template for each row.

        Args:
            size: the bytes that earlier templates produced for these rows.

        Raises: TemplatesTooLarge.
        """
        if self._parts != [self._whole]:
            with suppress(UnicodeEncodeError):  # a part split a UTF-8 character
                rendered = self._joined(self._parts, frame, size)
                if rendered is not None:
                    return rendered
        rendered = self._joined([self._whole], frame, size)
        assert rendered is not None
        return rendered

    def _joined(
        self, parts: Sequence[TemplatePart], frame: Frame, size: int
    ) -> Rendered | None:
        """Render and join parts for each row; None if the joined output is too long."""
        budget = OutputBudget(len(frame), size)
        texts, details = [], NULL
        for part in parts:
            output, failures = self._column(part, frame, budget)
            texts.append(output)
            if failures is not None:
                details = details.zip_with(details.is_not_null(), failures)
        total = sum(int(each.str.len_bytes().sum()) for each in texts)
        if len(parts) == 1:
            OutputBudget(len(frame), size).add(total)
            return Rendered(texts[0], details, total)
        if size + total > bounds.OUTPUT_BYTES_MAX:
            return None
        whole = pl.select(pl.concat_str(map(pl.lit, texts))).to_series()
        is_long = (whole.str.len_bytes() > TEXT_BYTES_MAX).any()
        return None if is_long else Rendered(whole, details, total)

    def _column(
        self, part: TemplatePart, frame: Frame, budget: OutputBudget
    ) -> tuple[pl.Series, pl.Series | None]:
        """Return a part's output for each row, and the error messages, if any.

        Raises: UnicodeEncodeError if the part's output has an incomplete character.
        """
        columns = _columns_read(part, frame)
        if part.field is not None:
            values = columns.get(part.field)
            return constant("", len(frame)) if values is None else or_empty(
                values
            ), None
        times, inverse = frame.timestamp_ns, None
        # Render each distinct input only once. That does not pay off if the part reads
        # the timestamp, because timestamps rarely repeat.
        if TIME_FUNCTION not in part.functions:
            first, inverse = combined(list(map(codes_of, columns.values())), len(frame))
            at = pl.Series(first)
            columns = {name: values[at] for name, values in columns.items()}
            times = times[first]
        lists = {name: values.to_list() for name, values in columns.items()}
        lines = lists.pop(LINE_FUNCTION, None) or [""] * len(times)
        entries = TemplateInputs(lists, lines, times.tolist())
        texts: list[str | None] = [None] * len(times)
        details: list[str | None] = [None] * len(times)
        for rows, outcome in outcomes_of(self._tree, part.body, entries):
            if isinstance(outcome, TemplateError):
                details[rows[0]] = str(outcome)
                continue
            together = "".join(outcome)
            budget.add(size_of(together))
            is_final = together.isascii() or part is not self._whole
            for row, text in zip(rows, outcome, strict=True):
                texts[row] = text if is_final else valid(text)
        found = [pl.Series(each, dtype=pl.String) for each in (texts, details)]
        if inverse is not None:
            found = [each[pl.Series(inverse)] for each in found]
        return found[0], found[1] if None in texts else None


def _columns_read(part: TemplatePart, frame: Frame) -> dict[str, pl.Series]:
    """Return the columns that a part reads, by label; LINE_FUNCTION keys the lines."""
    names = part.names
    if names is None:
        names = frozenset([*frame.names(), ERROR, ERROR_DETAILS])
        frame.make_dense(names)
    columns = {name: _label_values(frame, name) for name in sorted(names)}
    if LINE_FUNCTION in part.functions:
        columns[LINE_FUNCTION] = frame.lines
    return {name: values for name, values in columns.items() if values is not None}


def _label_values(frame: Frame, name: str) -> pl.Series | None:
    """Return a label's values as templates see them, including error details."""
    return frame.error_details if name == ERROR_DETAILS else frame.value(name)


_template_of = lru_cache(_TEMPLATES_CACHED_MAX)(FrameTemplate)


def line_format(stage: ast.LineFormat, wants: Wants) -> Apply:  # noqa: ARG001
    """Replace each line with the template's output."""
    template = _template_of(stage.template, name=LINE)

    def apply(frame: Frame) -> None:
        rendered = template.fill(frame, size=frame.output_bytes_except(MADE_LINE))
        frame.made[MADE_LINE] = rendered.size
        _set_failures(frame, rendered)
        texts = rendered.texts
        if texts.null_count():
            texts = texts.zip_with(texts.is_not_null(), frame.lines)
        frame.line = texts

    return apply


def label_format(stage: ast.LabelFormat, wants: Wants) -> Apply:  # noqa: ARG001
    """Rename labels, or set them to a template's output.

    All templates of a stage see the labels as they were before the first template ran.
    """
    steps = [
        (one.target, one.source)
        if isinstance(one, ast.LabelRename)
        else (one.target, _template_of(one.template, name=LABEL))
        for one in stage.assignments
    ]

    def apply(frame: Frame) -> None:
        snapshot: Frame | None = None
        for target, source in steps:
            if isinstance(source, str):
                frame.rename(source, target)
                continue
            snapshot = snapshot or frame.copy()
            rendered = source.fill(snapshot, size=frame.output_bytes_except(target))
            frame.made[target] = rendered.size
            _set_failures(frame, rendered)
            frame.set_parsed(target, rendered.texts)

    return apply


def _set_failures(frame: Frame, rendered: Rendered) -> None:
    if rendered.details.null_count() < len(rendered.details):
        failed: Mask = present_in(rendered.details)
        frame.set_error(failed, TEMPLATE_ERROR, rendered.details)


def _line_effects(stage: ast.LineFormat) -> Effects:
    template = _template_of(stage.template, name=LINE)
    return Effects(
        reads_labels=template.reads,
        is_repeatable=not template.reads_clock,
        writes_labels=Writes.NOTHING,
        alters_labels=False,
        drops_rows=False,
    )


def _label_effects(stage: ast.LabelFormat) -> Effects:
    names: Names = NO_NAMES
    reads_entry = reads_clock = False
    for one in stage.assignments:
        if isinstance(one, ast.LabelRename):
            names = union(names, frozenset({one.source}))
        else:
            template = _template_of(one.template, name=LABEL)
            names = union(names, template.reads)
            reads_entry |= template.reads_entry
            reads_clock |= template.reads_clock
    return Effects(
        reads_labels=names,
        reads_entry=reads_entry,
        is_repeatable=not reads_clock,
        writes_line=Writes.NOTHING,
        drops_rows=False,
        names_its_labels=True,
        allows_filter_pushdown=True,
    )


LINE_FORMAT = StageKind(ast.LineFormat, line_format, _line_effects)
LABEL_FORMAT = StageKind(ast.LabelFormat, label_format, _label_effects)
