"""`| drop`, `| keep` and `| decolorize`."""

from collections.abc import Callable

import numpy as np

from loki_py.logql import ast
from loki_py.logql.exec.frame import ERROR, ERROR_DETAILS, Frame, Mask
from loki_py.logql.stages.label_filter import value_test
from loki_py.logql.stages.stage import Apply, Wants

# ECMA-48 (ISO 6429) by its own terms, in the order in which they are tried.
_CONTROL_SEQUENCE = r"(?:\x1b\[|\x{9b})[0-?]*[ -/]*[@-~]"  # parameters, final byte
_SYSTEM_COMMAND = r"\x1b\][^\x07\x1b]*(?:\x07|\x1b\\)"  # window titles, links
_CONTROL_STRING = r"\x1b[PX^_][^\x1b]*\x1b\\"  # for devices and programs
_PLAIN_ESCAPE = r"\x1b[ -/]*[0-~]"  # character sets, cursor kept and restored
_ESCAPES = f"{_CONTROL_SEQUENCE}|{_SYSTEM_COMMAND}|{_CONTROL_STRING}|{_PLAIN_ESCAPE}"


def drop(stage: ast.Drop, wants: Wants) -> Apply:  # noqa: ARG001
    """Remove labels, by name, or by name if the value matches."""
    targets = [(target.name, _matching(target)) for target in stage.targets]

    def apply(frame: Frame) -> None:
        for name, matching in targets:
            frame.remove(name, matching(frame))

    return apply


def keep(stage: ast.Keep, wants: Wants) -> Apply:  # noqa: ARG001
    """Remove all other labels but errors."""
    targets = [(target.name, _matching(target)) for target in stage.targets]

    def apply(frame: Frame) -> None:
        retained: dict[str, Mask] = {}
        for name, matching in targets:
            where = matching(frame)
            retained[name] = retained[name] | where if name in retained else where
        frame.sparse = [
            cells.without({*cells.names} - {*retained}) for cells in frame.sparse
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


def reads(stage: ast.Drop | ast.Keep) -> frozenset[str]:
    """Return the labels whose values decide."""
    return frozenset(target.name for target in stage.targets if target.matcher)


def dropped_errors(stage: ast.Drop) -> frozenset[str]:
    """Return the error labels that the stage removes from every line."""
    names = frozenset(target.name for target in stage.targets if not target.matcher)
    return names & {ERROR, ERROR_DETAILS}


def kept_names(stage: ast.Keep) -> frozenset[str]:
    """Return the only labels that a line can have after the stage."""
    return frozenset({target.name for target in stage.targets}) | {ERROR, ERROR_DETAILS}


def decolorize(stage: ast.Decolorize, wants: Wants) -> Apply:  # noqa: ARG001
    """Strip the escape sequences of terminals from the lines."""

    def apply(frame: Frame) -> None:
        frame.line = frame.lines.str.replace_all(_ESCAPES, "")

    return apply
