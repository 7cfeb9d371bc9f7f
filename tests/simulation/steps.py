"""The registry of step kinds; each is a function with choices for its arguments.

A step function takes the world, a random number generator and the step's arguments. It
runs on its own fiber, concurrently with later steps. It raises `NotPossible` if the
state of the world does not allow the step.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from inspect import Parameter, signature

from simulation.history import NODES_MAX, Setup, Step

TENANTS = ("large", "small", "tiny")
NODES = range(NODES_MAX)

ONLY_CHOICES = ("node", "taken_by", "factor")
"""Numeric arguments for which a history file may use only the registered choices."""


class Violation(Exception):
    """The store violated a guarantee; the message up to the first colon says which."""


class NotPossible(Exception):
    """The step cannot run in the current state; it is skipped and not counted."""


@dataclass(frozen=True)
class Kind:
    """How steps of one name are drawn and run.

    Attributes:
        weight: how often this kind is drawn, relative to other kinds.
        share: the fraction of seeds that have such steps at all.
        follows: another kind that a seed must have in order to have this kind. `share`
            is then a fraction of the seeds that have the other kind.
        fits: returns whether this kind applies to a setup.
        is_exclusive: whether later steps must wait until such a step has ended.
    """

    function: Callable[..., None]
    choices: Mapping[str, Sequence[int | str]]
    weight: float
    share: float
    follows: str
    fits: Callable[[Setup], bool]
    is_exclusive: bool


KINDS: dict[str, Kind] = {}


def step(
    weight: float,
    *,
    share: float = 0.5,
    follows: str = "",
    fits: Callable[[Setup], bool] = lambda _: True,
    is_exclusive: bool = False,
    **choices: Sequence[int | str],
) -> Callable:
    def register(function: Callable[..., None]) -> Callable[..., None]:
        kind = Kind(function, choices, weight, share, follows, fits, is_exclusive)
        KINDS[function.__name__] = kind
        return function

    return register


def usage_of(name: str) -> str:
    """Return a step's usage line, listing the values that seeds choose from.

    Optional arguments are in brackets, with their default.
    """
    kind, words = KINDS[name], [name]
    parameters = signature(kind.function).parameters
    for key, choices in kind.choices.items():
        word = f"{key}={'|'.join(map(str, dict.fromkeys(choices)))}"
        default = parameters[key].default
        words.append(word if default is Parameter.empty else f"[{word}, or {default}]")
    return " ".join(words)


def check_step(step: Step) -> None:
    """Raise ValueError if the step's name is unknown or its arguments are invalid."""
    if step.name not in KINDS:
        raise ValueError(f"unknown step {step.name!r}; --steps lists them")
    kind = KINDS[step.name]
    try:
        signature(kind.function).bind(None, None, **step.arguments)
    except TypeError as error:
        raise ValueError(f"{error}; expected {usage_of(step.name)}") from None
    for name, value in step.arguments.items():
        choices = kind.choices[name]
        if isinstance(choices[0], str) or name in ONLY_CHOICES:
            if value not in choices:
                raise ValueError(f"{name}={value}; expected {usage_of(step.name)}")
        elif isinstance(value, str) or value < min(1, *choices):
            raise ValueError(f"{name} is a whole number, {min(1, *choices)} or more")


def in_cluster(setup: Setup) -> bool:
    return setup.is_cluster


def with_bucket(setup: Setup) -> bool:
    return setup.store == "bucket"
