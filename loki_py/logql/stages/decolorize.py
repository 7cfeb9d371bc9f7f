"""`| decolorize`: strip the escape sequences of terminals from lines."""

from loki_py.logql import ast
from loki_py.logql.exec.frame import Frame
from loki_py.logql.stages.stage import (
    NO_NAMES,
    Apply,
    Effects,
    StageKind,
    Wants,
    Writes,
)

# The sequences of ECMA-48 (ISO 6429), in the order in which they are tried.
_CONTROL_SEQUENCE = r"(?:\x1b\[|\x{9b})[0-?]*[ -/]*[@-~]"  # parameters, final byte
_SYSTEM_COMMAND = r"\x1b\][^\x07\x1b]*(?:\x07|\x1b\\)"  # window titles, links
_CONTROL_STRING = r"\x1b[PX^_][^\x1b]*\x1b\\"  # for devices and programs
_PLAIN_ESCAPE = r"\x1b[ -/]*[0-~]"  # character sets, saving the cursor
_ESCAPES = f"{_CONTROL_SEQUENCE}|{_SYSTEM_COMMAND}|{_CONTROL_STRING}|{_PLAIN_ESCAPE}"


def decolorize(_stage: ast.Decolorize, _wants: Wants) -> Apply:
    def apply(frame: Frame) -> None:
        frame.line = frame.lines.str.replace_all(_ESCAPES, "")

    return apply


DECOLORIZE = StageKind(
    ast.Decolorize,
    decolorize,
    lambda _: Effects(
        reads_labels=NO_NAMES,
        is_repeatable=True,
        writes_labels=Writes.NOTHING,
        alters_labels=False,
        drops_rows=False,
    ),
)
