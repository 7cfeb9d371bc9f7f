"""Signatures of template functions, and the errors for mismatched arguments."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cached_property

from loki_py.logql.template.bounds import memory_of
from loki_py.logql.template.gotime import GoTime
from loki_py.logql.template.nodes import Constant
from loki_py.logql.template.values import (
    TYPE_NAMES,
    Duration,
    Location,
    Value,
    type_name,
)

KINDS = {"s": str, "i": int, "f": float, "t": GoTime, "d": Duration, "l": Location}
"""The types of parameters by their letters; `a` takes any value."""
KIND_NAMES = {letter: TYPE_NAMES[kind] for letter, kind in KINDS.items()}


@dataclass(frozen=True)
class Signature:
    """A template function, with the types of its parameters.

    Attributes:
        kinds: one letter per parameter (KINDS); the letter after `*` may repeat zero
            or more times.
        call: takes values of these kinds; raises CallFailed.
        weight: estimates from the arguments the memory of a result that is not a
            string; None if that is negligible.
        grows: whether a result may be much longer than the arguments.
        fault: why a template cannot call this method, if it cannot.
    """

    kinds: str
    call: Callable[..., Value]
    weight: Callable[..., int] | None = None
    grows: bool = False
    fault: str | None = None

    def weight_of(self, value: Value, arguments: Sequence[Value]) -> int:
        """Return how many bytes the result of a call takes."""
        if isinstance(value, str):
            return memory_of(value)
        return 0 if self.weight is None else self.weight(*arguments)

    @cached_property
    def fixed(self) -> str:
        """The kinds of the required parameters."""
        return self.kinds.partition("*")[0]

    @cached_property
    def more(self) -> str:
        """The kind of the variadic arguments; "" if the function is not variadic."""
        return self.kinds.partition("*")[2]

    def kind_of(self, position: int) -> str:
        fixed = self.fixed
        return fixed[position] if position < len(fixed) else self.more

    def count_fault(self, name: str, count: int) -> str | None:
        """Return the error for a call with `count` arguments; None if it is valid."""
        wanted = len(self.fixed)
        if count == wanted or (count > wanted and self.more):
            return self.fault
        least = "at least " if self.more else ""
        return f"wrong number of args for {name}: want {least}{wanted} got {count}"


def constant_of(constant: Constant, kind: str) -> Value:
    """Return a constant as an argument of this kind; None if it does not fit."""
    match kind:
        case "s" if isinstance(constant.value, str):
            return constant.value
        case "i":
            return constant.as_int
        case "d" if constant.as_int is not None:
            return Duration(constant.as_int)
        case "f":
            return constant.as_float
        case _:
            return None


def kind_fault(kind: str, value: Value) -> str | None:
    """Return why the value is not a valid argument of this kind; None if it is."""
    if value is None:
        return f"invalid value; expected {KIND_NAMES[kind]}"
    if type(value) is KINDS[kind]:
        return None
    return f"wrong type for value; expected {KIND_NAMES[kind]}; got {type_name(value)}"
