"""The kinds of steps: each is a function, registered with the choices of its arguments.

A function takes the world, a generator of random numbers and its arguments. It runs on
a fiber of its own, beside the steps that follow, and raises `NotPossible` if the state
of the world does not allow it.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from inspect import signature

from simulation.history import Setup, Step

TENANTS = ("large", "small", "tiny")
NODES = range(5)


class NotPossible(Exception):
    """The step does nothing, and does not count."""


@dataclass(frozen=True)
class Kind:
    """How steps of one name are drawn and run.

    Attributes:
        weight: how often, relative to the others.
        share: of the seeds that have such steps at all.
        follows: a kind without which this one makes no sense; `share` is of its seeds.
        fits: returns whether a setup can have them.
        is_exclusive: no later step begins before it has ended.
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


def check_step(step: Step) -> None:
    """Raise ValueError if there is no such kind, or it takes other arguments."""
    if step.name not in KINDS:
        raise ValueError(f"unknown step {step.name!r}; there are {', '.join(KINDS)}")
    try:
        signature(KINDS[step.name].function).bind(None, None, **step.arguments)
    except TypeError as error:
        raise ValueError(f"{step}: {error}") from None
    for name, value in step.arguments.items():
        choices = KINDS[step.name].choices[name]
        if isinstance(choices[0], int) and not isinstance(value, int):
            raise ValueError(f"{step}: {name} is a whole number")  # noqa: TRY004
        if isinstance(choices[0], str) and value not in choices:
            raise ValueError(
                f"{step}: {name} is one of {', '.join(sorted({*choices}))}"
            )


def in_cluster(setup: Setup) -> bool:
    return setup.is_cluster


def with_bucket(setup: Setup) -> bool:
    return setup.store == "bucket"
