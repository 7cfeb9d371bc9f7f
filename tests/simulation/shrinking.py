"""Shrink a failing history by removing whatever is not needed to reproduce it."""

import time
from collections.abc import Callable, Sequence
from dataclasses import replace

from simulation.history import History
from simulation.runs import Options, Outcome, run


class _Shrinker:
    def __init__(self, history: History, outcome: Outcome, seconds: float) -> None:
        self.history, self.outcome = history, outcome
        self._end_s = time.monotonic() + seconds

    def fails(self, history: History) -> bool:
        """Run a candidate history; return whether it fails in the same way.

        If so, it becomes the current history, without the steps after the failure.
        """
        if time.monotonic() > self._end_s or not history.steps:
            return False
        outcome = run(history, Options(finishes=self.outcome.is_late))
        if outcome.kind != self.outcome.kind:
            return False
        self.history = replace(history, steps=history.steps[: outcome.steps_begun])
        self.outcome = outcome
        return True

    def leave_out(
        self, items_of: Callable[[], Sequence], rebuilt: Callable[[list], History]
    ) -> None:
        """Try without each half of the items, then without each quarter, and so on."""
        size = len(items_of())
        while size:
            end = len(items_of())
            while end > 0:
                items = list(items_of())
                start = max(min(end, len(items)) - size, 0)
                self.fails(rebuilt(items[:start] + items[end:]))
                end = start
            size = size // 2 if size < 4 else -(-size // 2)

    def leave_out_steps(self) -> None:
        for name in sorted({step.name for step in self.history.steps}):
            others = [step for step in self.history.steps if step.name != name]
            self.fails(replace(self.history, steps=others))
        self.leave_out(
            lambda: self.history.steps, lambda steps: replace(self.history, steps=steps)
        )

    def leave_out_of_setup(self, name: str) -> None:
        def rebuilt(items: list) -> History:
            setup = replace(self.history.setup, **{name: dict(items)})
            return replace(self.history, setup=setup)

        self.leave_out(lambda: [*getattr(self.history.setup, name).items()], rebuilt)


def shrink(
    history: History, outcome: Outcome, seconds: float
) -> tuple[History, Outcome]:
    """Search for `seconds`; return the shortest history that fails in the same way."""
    shrinker = _Shrinker(history, outcome, seconds)
    shrinker.history = replace(history, steps=history.steps[: outcome.steps_begun])
    before = None
    while shrinker.history != before:
        before = shrinker.history
        shrinker.leave_out_steps()
        shrinker.leave_out_of_setup("thresholds")
        shrinker.leave_out_of_setup("settings")
    return shrinker.history, shrinker.outcome
