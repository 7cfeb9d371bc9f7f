"""Compile templates, and run them over many entries at once.

Every value is a column with an item for each entry. If the entries need different paths
(an `if` is true for only some entries, an entry fails, or there is a loop), the run is
abandoned and repeated for smaller groups. So an error always belongs to a single entry.
"""

import dataclasses
import time
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from loki_py.logql.literals import TextInvalid
from loki_py.logql.template import nodes
from loki_py.logql.template.bounds import INTERMEDIATE_BYTES_MAX, TEXT_BYTES_MAX
from loki_py.logql.template.errors import TemplateError
from loki_py.logql.template.functions import FUNCTIONS
from loki_py.logql.template.gotime import GoTime
from loki_py.logql.template.methods import METHODS, field_fault
from loki_py.logql.template.parser import parse_template
from loki_py.logql.template.signatures import (
    KIND_NAMES,
    Signature,
    constant_of,
    kind_fault,
)
from loki_py.logql.template.utf8 import size_of, valid
from loki_py.logql.template.values import (
    GoStruct,
    TextMap,
    Value,
    is_true,
    printed,
    shown,
    type_name,
)
from loki_py.model.labels import quote

STEPS_MAX = 100_000
"""The maximum iterations of all loops of a template, for one entry."""

DEPTH_MAX = 100
"""How deep control structures and calls of templates may nest at run time."""

_ENTRIES_MAX = 1_000
"""The maximum entries that are evaluated together."""

_SPLITS_MAX = 8
"""After a group has been split this many times, its entries are run one by one."""

LINE, LABEL = "line", "label"
"""The names under which errors show templates of line_format and label_format."""

type Column = list[Value]
"""A value for each entry."""

type _Argument = nodes.Operand | Column


class _Divergence(Exception):
    """The entries take different paths; those with equal keys may be rerun together.

    Attributes:
        keys: one key for each entry; empty if every entry must be run alone.
    """

    def __init__(self, keys: Sequence[Hashable] = ()) -> None:
        super().__init__()
        self.keys = keys


@dataclass(frozen=True, slots=True)
class TemplateInputs:
    """The labels, lines and timestamps of the entries that a template runs on.

    Attributes:
        labels: a column for each name, None where an entry lacks the label.
        now_ns: what `now` returns.
    """

    labels: Mapping[str, Sequence[str | None]]
    lines: Sequence[str]
    timestamp_ns: Sequence[int]
    now_ns: int = field(default_factory=time.time_ns)

    def __len__(self) -> int:
        return len(self.timestamp_ns)

    def take(self, rows: Sequence[int]) -> TemplateInputs:
        return TemplateInputs(
            {name: [column[i] for i in rows] for name, column in self.labels.items()},
            [self.lines[i] for i in rows],
            [self.timestamp_ns[i] for i in rows],
            self.now_ns,
        )

    def label(self, name: str) -> Column:
        column = self.labels.get(name)
        return [""] * len(self) if column is None else [text or "" for text in column]

    def entry_value(self, function: str) -> Column | None:
        """Return each entry's `__line__`, `__timestamp__` or `now`; otherwise None."""
        match function:
            case "__line__":
                return [*self.lines]
            case "__timestamp__":
                return [*map(GoTime, self.timestamp_ns)]
            case "now":
                return [GoTime(self.now_ns)] * len(self)
        return None

    def maps(self) -> Column:
        """Return the labels of each entry."""
        rows = (
            zip(*self.labels.values(), strict=True) if self.labels else [()] * len(self)
        )
        return [
            TextMap(
                (n, v) for n, v in zip(self.labels, row, strict=True) if v is not None
            )
            for row in rows
        ]


def compile_template(source: str, *, name: str = LINE) -> nodes.Tree:
    """Return the tree of a template of line_format or label_format.

    Raises: TemplateInvalid.
    """
    return parse_template(source, name=name, functions=FUNCTIONS)


def outcomes_of(
    tree: nodes.Tree, body: Sequence[nodes.Node], entries: TemplateInputs
) -> Iterator[tuple[Sequence[int], Sequence[str] | TemplateError]]:
    """Yield groups of rows with their outputs, or a single row with its error.

    The outputs may contain bytes that are not valid UTF-8; see `utf8`.
    """
    count = len(entries)
    pending: list[tuple[Sequence[int], int]] = [
        (range(start, min(start + _ENTRIES_MAX, count)), 0)
        for start in range(0, count, _ENTRIES_MAX)
    ]
    while pending:
        rows, splits = pending.pop()
        own = entries if len(rows) == count else entries.take(rows)
        run = Execution(tree, FUNCTIONS, len(own), own.entry_value)
        try:
            yield rows, run.outputs(body, own)
        except TemplateError as error:
            yield rows, error
        except _Divergence as divergence:
            keys = divergence.keys if splits < _SPLITS_MAX else ()
            groups: dict[Hashable, list[int]] = {}
            for row, key in zip(rows, keys or rows, strict=True):
                groups.setdefault(key, []).append(row)
            pending += [(group, splits + 1) for group in groups.values()]


@dataclasses.dataclass(slots=True)
class Execution:
    """The state of one run of a template; not reusable. May be subclassed.

    `.` is an ordinary variable, which `with` and `range` redeclare.

    Attributes:
        functions: the functions that the tree was parsed with.
        count: how many entries there are.
        entry_value: returns each entry's value for a function such as `__line__`, and
            None for an ordinary function.
    """

    tree: nodes.Tree
    functions: Mapping[str, Signature]
    count: int = 1
    entry_value: Callable[[str], Column | None] = lambda _: None
    _output: list[Column] = field(default_factory=list)
    _size: int = 0
    _used: int = 0
    _steps: int = 0
    _depth: int = 0
    _variables: list[tuple[str, Column | TemplateInputs]] = field(default_factory=list)
    _executing: str = ""
    _at: nodes.Operand | None = None

    def text(self, dot: Value) -> str:
        """Return what the template prints for one value, as clients see it.

        Raises: TemplateError.
        """
        return valid(self.outputs(self.tree.body, [dot])[0])

    def outputs(
        self, body: Iterable[nodes.Node], dot: Column | TemplateInputs
    ) -> list[str]:
        """Return the output of the nodes for each initial value of `.`.

        Raises: TemplateError for a single value; _Divergence for several.
        """
        self._run(self.tree.name, body, dot)
        if not self._output:
            return [""] * self.count
        outputs = list(map("".join, zip(*self._output, strict=True)))
        if self._size > TEXT_BYTES_MAX and max(map(size_of, outputs)) > TEXT_BYTES_MAX:
            raise _Divergence
        return outputs

    # Nodes.

    def _run(
        self, name: str, body: Iterable[nodes.Node], dot: Column | TemplateInputs
    ) -> None:
        """Run a template body in a new scope, without the caller's variables."""
        saved = self._variables, self._executing
        self._variables, self._executing = [("$", dot), (".", dot)], name
        self._walk(body)
        self._variables, self._executing = saved

    def _walk(self, body: Iterable[nodes.Node]) -> str | None:
        """Run nodes; return "break" or "continue" if that ended them, else None."""
        if self._depth >= DEPTH_MAX:
            raise self._failed(f"exceeded maximum template depth ({DEPTH_MAX})")
        self._depth += 1
        jump = None
        for node in body:
            match node:
                case nodes.Text():
                    self._print([node.text] * self.count)
                case nodes.Action():
                    values = self._pipeline(node.pipe)
                    if not node.pipe.variables:
                        are_strings = {*map(type, values)} == {str}
                        self._print(values if are_strings else [*map(printed, values)])
                case nodes.Branch():
                    jump = self._branch(node)
                case nodes.Jump():
                    jump = node.kind
                case nodes.Call():
                    self._template(node)
            if jump is not None:
                break
        self._depth -= 1
        return jump

    def _print(self, outputs: Column) -> None:
        self._size += size_of(outputs[0] if self.count == 1 else "".join(outputs))
        most = TEXT_BYTES_MAX if self.count == 1 else INTERMEDIATE_BYTES_MAX
        if self._size > most:
            raise self._failed(
                f"output of {self._size} or more bytes is longer than {most}"
            )
        self._output.append(outputs)

    def _branch(self, node: nodes.Branch) -> str | None:
        known = len(self._variables)
        values = self._pipeline(node.pipe)
        if node.kind == "range":
            jump = self._range(node, values)
        elif self._truth(values):
            if node.kind == "with":
                self._variables.append((".", values))
            jump = self._walk(node.body)
        else:
            jump = self._walk(node.otherwise)
        del self._variables[known:]
        return jump

    def _truth(self, values: Column) -> bool:
        """Return the common truth value; raise _Divergence if the entries differ."""
        truths = list(map(is_true, values))
        if truths.count(truths[0]) < len(truths):
            raise _Divergence(truths)
        return truths[0]

    def _range(self, node: nodes.Branch, values: Column) -> str | None:
        if self.count > 1:
            raise _Divergence
        (value,) = values
        names = node.pipe.variables
        known = len(self._variables)
        is_empty = True
        for key, item in self._pairs(node, value):
            is_empty = False
            self._steps += 1
            if self._steps > STEPS_MAX:
                raise self._failure(node.pipe, f"loops run more than {STEPS_MAX} times")
            self._variables.append((".", [item]))
            each = [key, item] if len(names) == 2 or isinstance(value, int) else [item]
            for name, one in zip(names, each, strict=False):
                self._set(name, [one], is_new=not node.pipe.assigns)
            jump = self._walk(node.body)
            del self._variables[known:]
            if jump == "break":
                break
        return self._walk(node.otherwise) if is_empty else None

    def _pairs(self, node: nodes.Branch, value: Value) -> Iterable[tuple[Value, Value]]:
        match value:
            case None:
                return ()
            case list():
                return enumerate(value)
            case dict():
                return [(key, value[key]) for key in sorted(value)]
            case int() if not isinstance(value, bool):
                return ((number, number) for number in range(value))
            case _:
                command = node.pipe.commands[-1]
                first = command.operands[0]
                place = command if isinstance(first, nodes.Function) else first
                raise self._failure(place, f"range can't iterate over {shown(value)}")

    def _template(self, node: nodes.Call) -> None:
        body = self.tree.definitions.get(node.name)
        if body is None:
            raise self._failure(node, f"template {quote(node.name)} not defined")
        nothing = [None] * self.count
        self._run(
            node.name, body, nothing if node.pipe is None else self._pipeline(node.pipe)
        )

    # Values. Arguments are the operands, followed by the piped value.

    def _pipeline(self, pipe: nodes.Pipe) -> Column:
        values: list[Column] = []
        for command in pipe.commands:
            values = [self._command(command, values)]
        for name in pipe.variables:
            if pipe.assigns and name not in dict(self._variables):
                raise self._failure(self._at or pipe, f"undefined variable: {name}")
            self._set(name, values[0], is_new=not pipe.assigns)
        return values[0]

    def _set(self, name: str, values: Column, *, is_new: bool) -> None:
        if is_new:
            self._variables.append((name, values))
            return
        at = max(i for i, (known, _) in enumerate(self._variables) if known == name)
        self._variables[at] = (name, values)

    def _command(self, command: nodes.Command, piped: Sequence[Column]) -> Column:
        first, *operands = command.operands
        arguments = [*operands, *piped]
        if isinstance(first, nodes.Function):
            return self._function(first, command, arguments)
        if isinstance(first, nodes.Path):
            return self._path(first, arguments)
        if arguments:
            raise self._failure(first, f"can't give argument to non-function {first}")
        if isinstance(first, nodes.Constant) and first.value is None:
            raise self._failure(first, "nil is not a command")
        return self._operand(first)

    def _operand(self, operand: _Argument) -> Column:
        if isinstance(operand, list):
            return operand
        self._at = operand
        match operand:
            case nodes.Constant():
                return [operand.value] * self.count
            case nodes.Variable():
                return _column(self._variable(operand))
            case nodes.Path():
                return self._path(operand, ())
            case nodes.Pipe():
                return self._pipeline(operand)
            case nodes.Function():
                return self._function(operand, operand, ())

    def _variable(self, variable: nodes.Variable) -> Column | TemplateInputs:
        for name, values in reversed(self._variables):
            if name == variable.name:
                return values
        # The variable was declared in a branch that was not taken.
        raise self._failure(variable, f"undefined variable: {variable}")

    def _path(self, path: nodes.Path, arguments: Sequence[_Argument]) -> Column:
        """Resolve a chain of names; if the last is a method, it gets the arguments."""
        self._at = path
        if isinstance(path.operand, nodes.Variable):
            values = self._variable(path.operand)
        else:
            values = self._operand(path.operand)
        *names, last = path.names
        for name in names:
            values = self._field(values, name, path, ())
        return self._field(values, last, path, arguments)

    def _field(
        self,
        values: Column | TemplateInputs,
        name: str,
        path: nodes.Path,
        arguments: Sequence[_Argument],
    ) -> Column:
        if isinstance(values, TemplateInputs) and not arguments:
            return values.label(name)
        values = _column(values)
        value, place = self._one_of(values), self._at or path
        if value is None:
            return values
        if isinstance(value, dict):
            if arguments:
                message = f"{name} is not a method but has arguments"
                raise self._failure(place, message)
            missing = "" if isinstance(value, TextMap) else None
            return [each.get(name, missing) for each in values]
        if isinstance(value, GoStruct) and name in value.fields:
            return [each.fields[name] for each in values]
        method = METHODS.get(type(value), {}).get(name)
        if method is None:
            raise self._failure(place, field_fault(value, name, type_name(value)))
        fault = method.count_fault(name, len(arguments))
        if fault is not None:
            raise self._failure(place, fault)
        columns = self._arguments(method, arguments, path)
        return self._called(name, method, [values, *columns], path)

    def _one_of(self, values: Column) -> Value:
        """Return the first value, after checking that all have the same type."""
        if len(set(map(type, values))) > 1:
            raise _Divergence(list(map(type, values)))
        return values[0]

    # Calls.

    def _function(
        self,
        function: nodes.Function,
        node: nodes.Command | nodes.Function,
        arguments: Sequence[_Argument],
    ) -> Column:
        name = function.name
        signature = self.functions[name]
        fault = signature.count_fault(name, len(arguments))
        if fault is not None:
            raise self._failure(function, fault)
        column = self.entry_value(name)
        if column is not None:
            return column
        if name in {"and", "or"}:
            for argument in arguments:
                values = self._operand(argument)
                if self._truth(values) == (name == "or"):
                    break
            return values
        columns = self._arguments(signature, arguments, function)
        return self._called(name, signature, columns, node)

    def _arguments(
        self, signature: Signature, arguments: Sequence[_Argument], node: nodes.Operand
    ) -> list[Column]:
        """Return the arguments' values, checked against the signature.

        Args:
            node: where an error about a piped value is reported if the call has no
                other argument.
        """
        columns = []
        for position, argument in enumerate(arguments):
            kind = signature.kind_of(position)
            if not isinstance(argument, list):
                node = argument
            if isinstance(argument, nodes.Constant) and kind != "a":
                self._at = argument
                columns.append([self._constant(argument, kind)] * self.count)
                continue
            values = self._operand(argument)
            fault = None if kind == "a" else kind_fault(kind, self._one_of(values))
            if fault is not None:
                raise self._failure(node, fault)
            columns.append(values)
        return columns

    def _constant(self, constant: nodes.Constant, kind: str) -> Value:
        value = constant_of(constant, kind)
        if value is not None:
            return value
        if constant.value is None:
            raise self._failure(constant, f"cannot assign nil to {KIND_NAMES[kind]}")
        if kind in "tl":
            raise self._failure(
                constant, f"can't handle {constant} for arg of type {KIND_NAMES[kind]}"
            )
        wanted = {"s": "string", "i": "integer", "d": "integer", "f": "float"}[kind]
        raise self._failure(constant, f"expected {wanted}; found {constant}")

    def _called(
        self,
        name: str,
        signature: Signature,
        columns: Sequence[Column],
        node: nodes.Operand | nodes.Command,
    ) -> Column:
        """Call a function with each entry's arguments and return the results.

        The results count towards the memory limit. If they may be large, the limit is
        checked after each call.
        """
        results: Column = []
        try:
            if columns and not signature.grows:
                results = list(map(signature.call, *columns, strict=False))
                if isinstance(results[0], str):
                    self._count(sum(map(len, filter(None, results))), node)
                return results
            for values in zip(*columns, strict=True) if columns else [()] * self.count:
                results.append(signature.call(*values))
                self._count(signature.weight_of(results[-1], values), node)
        except TextInvalid as error:
            raise self._failure(node, f"error calling {name}: {error}") from None
        return results

    def _count(self, size: int, node: nodes.Operand | nodes.Command) -> None:
        self._used += size
        if self._used > INTERMEDIATE_BYTES_MAX:
            message = (
                f"functions produce {self._used} bytes of the line, which is more than "
                f"{INTERMEDIATE_BYTES_MAX}"
            )
            raise self._failure(node, message)

    # Errors.

    def _failure(
        self, node: nodes.Operand | nodes.Command | nodes.Call, message: str
    ) -> Exception:
        """Return the error of an entry at a node; see `_failed`."""
        before = self.tree.source[: node.at]
        line = before.count("\n") + 1
        column = len(before[before.rfind("\n") + 1 :].encode())
        place = f"executing {quote(self._executing)} at <{node}>"
        return self._failed(f"{place}: {valid(message)}", f":{line}:{column}")

    def _failed(self, message: str, place: str = "") -> Exception:
        """Return a TemplateError, or _Divergence if several entries are running.

        _Divergence makes the caller rerun each entry alone.
        """
        if self.count > 1:
            return _Divergence()
        return TemplateError(f"template: {self.tree.name}{place}: {message}")


def _column(values: Column | TemplateInputs) -> Column:
    return values.maps() if isinstance(values, TemplateInputs) else values
