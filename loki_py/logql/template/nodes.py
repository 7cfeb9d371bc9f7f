"""The syntax tree of a template; `str(node)` is how errors show a node."""

from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Constant:
    """A bool, number or string; or `nil`, whose value is None.

    Attributes:
        text: as written.
        as_int: the value where an int is expected; None if it is not an integer.
        as_float: the value where a float is expected; None if it is not a number.
    """

    at: int
    text: str
    value: bool | int | float | str | None
    as_int: int | None = None
    as_float: float | None = None

    def __str__(self) -> str:
        return self.text


@dataclass(frozen=True, slots=True)
class Variable:
    """A variable such as `$x`, or `.`; `name` includes the `$`."""

    at: int
    name: str

    def __str__(self) -> str:
        return self.name


@dataclass(frozen=True, slots=True)
class Function:
    """A function name; the operands after it in the command are its arguments."""

    at: int
    name: str

    def __str__(self) -> str:
        return self.name


@dataclass(frozen=True, slots=True)
class Path:
    """`.a.b`, `$x.a.b` or `(pipeline).a.b`: a chain of fields on an operand."""

    at: int
    operand: Operand
    names: tuple[str, ...]

    def __str__(self) -> str:
        start = _shown(self.operand).removesuffix(".")
        return start + "".join(f".{name}" for name in self.names)


@dataclass(frozen=True, slots=True)
class Command:
    """One part of a pipeline: an operand, or a function and its arguments."""

    at: int
    operands: tuple[Operand, ...]

    def __str__(self) -> str:
        return " ".join(map(_shown, self.operands))


@dataclass(frozen=True, slots=True)
class Pipe:
    """A pipeline, in which each command receives the previous command's value.

    Attributes:
        variables: the variables that are set to the result; names include the `$`.
        assigns: true for an assignment with `=`, false for a declaration with `:=`.
    """

    at: int
    commands: tuple[Command, ...]
    variables: tuple[str, ...] = ()
    assigns: bool = False

    def __str__(self) -> str:
        head = ""
        if self.variables:
            head = ", ".join(self.variables) + (" = " if self.assigns else " := ")
        return head + " | ".join(map(str, self.commands))


type Operand = Constant | Variable | Function | Path | Pipe


def _shown(operand: Operand) -> str:
    return f"({operand})" if isinstance(operand, Pipe) else str(operand)


@dataclass(frozen=True, slots=True)
class Text:
    """Literal text, which is copied to the output."""

    text: str


@dataclass(frozen=True, slots=True)
class Action:
    """`{{pipeline}}`: printed, unless it sets variables."""

    pipe: Pipe


@dataclass(frozen=True, slots=True)
class Branch:
    """`if`, `with` and `range`.

    Attributes:
        kind: "if", "with" or "range".
        otherwise: the body of `else`; empty if there is none.
    """

    kind: str
    pipe: Pipe
    body: tuple[Node, ...]
    otherwise: tuple[Node, ...] = ()


@dataclass(frozen=True, slots=True)
class Jump:
    """`break` or `continue`."""

    kind: str


@dataclass(frozen=True, slots=True)
class Call:
    """`{{template "name" pipeline}}`."""

    at: int
    name: str
    pipe: Pipe | None = None

    def __str__(self) -> str:
        argument = "" if self.pipe is None else f" {self.pipe}"
        return f'{{{{template "{self.name}"{argument}}}}}'


type Node = Text | Action | Branch | Jump | Call


@dataclass(frozen=True, slots=True)
class Tree:
    """A parsed template.

    Attributes:
        name: its name in error messages.
        definitions: bodies of `define` and `block` by name.
    """

    name: str
    source: str
    body: tuple[Node, ...]
    definitions: dict[str, tuple[Node, ...]] = field(default_factory=dict)
