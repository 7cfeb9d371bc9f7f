# ruff: noqa: INP001
"""Switch mechanisms of a running server off; see `features/mechanisms.py`.

Python imports this module at its start if this folder is on PYTHONPATH. It listens on a
socket that is named by the process id, in the folder MECHANISM_SWITCHES. Each message
names the mechanisms that are off from then on.
"""

import os
import threading
from dataclasses import replace
from multiprocessing.connection import Listener
from pathlib import Path
from unittest import mock

PLANNER = "loki_py.querier.plan.planner"


def _returns(value: object):
    return lambda *_, **__: value


def _without_shortcut(name: str):
    def get(planner):
        return replace(planner._leaf.evaluator.shortcuts, **{name: None})

    return f"{PLANNER}.Planner._shortcuts", property(get, _returns(None))


REPLACEMENTS = {
    "rollups": _without_shortcut("from_rollups"),
    "timestamps": _without_shortcut("from_times"),
    "runs": _without_shortcut("from_runs"),
    "bloom_filters": (f"{PLANNER}.Planner._bloom_query_of", _returns(None)),
    "first_keys": (f"{PLANNER}.FIRST_KEYS", 1_000),
    "levels": (f"{PLANNER}.with_levels", lambda groups, *_: groups.rows),
    "shapes": (f"{PLANNER}.Planner._shapes", None),
    "shapes_with_footer": (f"{PLANNER}.Planner._ahead_bytes_of", _returns(0)),
    "sidecars": (f"{PLANNER}.hot_flushes_of", lambda recent: ([], recent)),
    "metadata_filter": (
        f"{PLANNER}.with_pushdown",
        lambda task, groups, _: replace(task, fragment=groups),
    ),
    "line_search": (f"{PLANNER}.with_search", lambda scan: scan.columns),
    "result_cache": ("loki_py.querier.result_cache.ResultCache.of_leaf", _returns(None)),
    "refreshes": ("loki_py.querier.service.refresh_of", _returns(None)),
}  # fmt: skip
"""For each mechanism, a name in the source and the value that disables it."""


def _serve(listener: Listener) -> None:
    while True:
        with listener.accept() as connection:
            mock.patch.stopall()
            for name in connection.recv():
                mock.patch(*REPLACEMENTS[name], create=True).start()
            connection.send(None)


if _folder := os.environ.get("MECHANISM_SWITCHES"):
    _listener = Listener(str(Path(_folder, str(os.getpid()))))
    threading.Thread(target=_serve, args=[_listener], daemon=True).start()
