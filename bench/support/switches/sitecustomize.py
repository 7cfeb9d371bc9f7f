# ruff: noqa: INP001
"""Switch mechanisms of a running server off; see `features/mechanisms.py`.

Python imports this module at its start if this folder is on PYTHONPATH. It listens on a
socket that is named by the process id, in the folder MECHANISM_SWITCHES. Each message
names the mechanisms that are off from then on.
"""

import os
import threading
from multiprocessing.connection import Listener
from pathlib import Path
from unittest import mock

QUERIER = "loki_py.querier"
PLAN = f"{QUERIER}.plan"


def _returns(value: object):
    return lambda *_, **__: value


def _without_step(name: str) -> tuple[str, object]:
    return f"{PLAN}.{name}.takes", _returns(False)


def _without_shortcut(name: str) -> tuple[str, object]:
    def shortcuts(**given: object):
        from loki_py.scan.evaluators import Shortcuts  # noqa: PLC0415

        return Shortcuts(**given | {name: None})

    return "Shortcuts", shortcuts


REPLACEMENTS = {
    "rollups": _without_shortcut("from_rollups"),
    "timestamps": _without_shortcut("from_times"),
    "runs": _without_shortcut("from_runs"),
    "bloom_filters": (f"{PLAN}.prune.Prune.query_of", _returns(None)),
    "levels": _without_step("prune.Levels"),
    "shapes": (f"{PLAN}.shapes.Shapes.is_useful", _returns(None)),
    "metadata_filter": _without_step("metadata_filter.MetadataFilter"),
    "line_search": (f"{PLAN}.row_filters.with_search", lambda scan: scan.columns),
    "pack_copies": (f"{PLAN}.flush_rows.FlushScan.is_whole", _returns(None)),
    "first_rows": (f"{PLAN}.flush_rows.FIRST_ROWS_RATIO", 0),
    "result_cache": (f"{QUERIER}.result_cache.ResultCache.of_leaf", _returns(None)),
    "refreshes": (f"{QUERIER}.service.refresh_of", _returns(None)),
}
"""For each mechanism, a name in the source and the value that disables it."""

EVALUATORS = ("loki_py.logql.exec.range_leaf", f"{QUERIER}.metadata.volume")
"""The modules in which a name without a module is replaced."""


def _serve(listener: Listener) -> None:
    while True:
        with listener.accept() as connection:
            mock.patch.stopall()
            for name in connection.recv():
                target, value = REPLACEMENTS[name]
                for module in [""] if "." in target else EVALUATORS:
                    mock.patch(f"{module}.{target}".lstrip("."), value).start()
            connection.send(None)


if _folder := os.environ.get("MECHANISM_SWITCHES"):
    _listener = Listener(str(Path(_folder, str(os.getpid()))))
    threading.Thread(target=_serve, args=[_listener], daemon=True).start()
