"""The former arguments of `FairSemaphore`, until their last user has moved."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Shares:
    """A number of slots, and how many of them one tenant may have."""

    total: int
    each_max: int = 0
