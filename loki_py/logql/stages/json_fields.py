"""The labels that `promoted` has to supply for `| json`."""

from loki_py.logql.exec.frame import (
    ERROR,
    ERROR_DETAILS,
)
from loki_py.logql.stages.stage import Wants


def exposed_by_json(wants: Wants) -> frozenset[str] | None:
    """Return the labels to read; None if all are."""
    if wants.labels is None:
        return None
    names = wants.labels if wants.hints.required is None else wants.hints.required
    return (names | wants.hints.filters.keys()) - {ERROR, ERROR_DETAILS}
