"""`| drop` and `| keep`: remove labels."""

from collections.abc import Callable
from dataclasses import replace

import numpy as np

from loki_py.logql import ast
from loki_py.logql.exec.frame import ERROR, ERROR_DETAILS, Frame, Mask
from loki_py.logql.stages.label_filter import value_test
from loki_py.logql.stages.stage import (
    Apply,
    Effects,
    StageKind,
    Wants,
    Writes,
)


def drop(stage: ast.Drop, wants: Wants) -> Apply:  # noqa: ARG001
    """Remove the listed labels; a label with a matcher only where it matches."""
    targets = [(target.name, _matching(target)) for target in stage.targets]

    def apply(frame: Frame) -> None:
        for name, matching in targets:
            frame.remove(name, matching(frame))

    return apply


def keep(stage: ast.Keep, wants: Wants) -> Apply:  # noqa: ARG001
    """Remove all labels except the listed labels and the error labels."""
    targets = [(target.name, _matching(target)) for target in stage.targets]

    def apply(frame: Frame) -> None:
        retained: dict[str, Mask] = {}
        for name, matching in targets:
            where = matching(frame)
            retained[name] = retained[name] | where if name in retained else where
        for sparse in (frame.sparse, frame.sparse_metadata):
            sparse[:] = [
                cells.without({*cells.names} - {*retained}) for cells in sparse
            ]
        for name in frame.names():
            frame.remove(name, ~retained[name] if name in retained else None)

    return apply


def _matching(target: ast.LabelTarget) -> Callable[[Frame], Mask]:
    """Return a function that finds in which rows of a frame the target matches."""
    if target.matcher is None:
        return lambda frame: np.ones(len(frame), dtype=np.bool_)
    test = value_test(target.matcher)
    return lambda frame: test(frame.value(target.name), len(frame))


def _effects_of(stage: ast.Drop | ast.Keep) -> Effects:
    return Effects(
        reads_labels=frozenset(each.name for each in stage.targets if each.matcher),
        is_repeatable=True,
        reads_entry=False,
        writes_line=Writes.NOTHING,
        writes_labels=Writes.NOTHING,
        drops_rows=False,
        is_slow=False,
        allows_filter_pushdown=True,
    )


def _drop_effects(stage: ast.Drop) -> Effects:
    names = frozenset(each.name for each in stage.targets if not each.matcher)
    return replace(_effects_of(stage), always_drops=names & {ERROR, ERROR_DETAILS})


def _keep_effects(stage: ast.Keep) -> Effects:
    names = frozenset(each.name for each in stage.targets)
    return replace(_effects_of(stage), keeps_only=names | {ERROR, ERROR_DETAILS})


DROP = StageKind(ast.Drop, drop, _drop_effects)
KEEP = StageKind(ast.Keep, keep, _keep_effects)
