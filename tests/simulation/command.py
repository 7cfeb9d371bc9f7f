"""The command line of `scripts/simulate`; docs/internals/simulation.md describes it."""

import argparse
import contextlib
import hashlib
import json
import math
import re
import signal
import sys
import time
from collections import Counter
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from simulation.coverage import EXPECTED, LONG_RUN_STEPS
from simulation.defects import DEFECTS, inject
from simulation.generation import history_of
from simulation.history import History, parse_history
from simulation.runs import Options, constant_of, prepare, run
from simulation.shrinking import shrink
from simulation.steps import KINDS, check_step, usage_of
from simulation.traffic import measure, measure_idle_hour, quiet_history

from loki_py.config.loader import parse_config
from loki_py.errors import ConfigInvalid


def main() -> int:
    parser = _parser()
    options = parser.parse_args()
    try:
        files = [(str(path), _read(path)) for path in options.replay or ()]
    except (OSError, ValueError) as error:
        parser.error(str(error))
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if options.steps:
        for name, kind in sorted(KINDS.items()):
            _print(f"{usage_of(name)}\n    {kind.function.__doc__}")
        return 0
    if options.print:
        for _, history in _histories(options.seeds, files):
            _print(history)
        return 0
    prepare()
    if options.traffic:
        counting = Options(finishes=False, first=measure, real_s_max=3_600)
        sys.exit(run(quiet_history(options.traffic), counting).failure or 0)
    if options.idle:
        members, tenants = options.idle
        hour = partial(measure_idle_hour, tenants)
        counting = Options(finishes=False, first=hour, real_s_max=3_600)
        sys.exit(run(quiet_history(members), counting).failure or 0)
    if options.defect:
        inject(options.defect)
    summary = _simulate(_histories(options.seeds, files), options)
    _print(json.dumps(summary))
    is_long = summary["steps"] >= LONG_RUN_STEPS
    return int(bool(summary["failures"] or (is_long and summary["unreached"])))


def _simulate(histories: Iterator[tuple[str, History]], options) -> dict[str, object]:
    began_s, digest, reached = time.monotonic(), hashlib.sha256(), Counter()
    count, steps, failed = 0, 0, []
    with contextlib.suppress(KeyboardInterrupt):
        for name, history in histories:
            outcome = run(history, Options(is_verbose=options.trace))
            count, steps = count + 1, steps + outcome.steps
            reached += outcome.reached
            digest.update(outcome.digest.encode())
            if options.trace:
                _print("\n".join(outcome.trace))
            if outcome.failure:
                failed.append(name)
                _report(name, history, outcome, options.shrink_seconds)
            is_late = time.monotonic() - began_s >= options.seconds
            if is_late or len(failed) >= options.failures:
                break
    return {
        "seeds": count,
        "steps": steps,
        "seconds": round(time.monotonic() - began_s, 1),
        "failures": len(failed),
        "digest": digest.hexdigest()[:16],
        "failed": failed,
        "reached": dict(sorted(reached.items())),
        "unreached": sorted(EXPECTED - reached.keys()),
    }


def _report(name: str, history: History, outcome, shrink_s: float) -> None:
    _print(_comment(f"{name} fails at step {outcome.steps_begun}: {outcome.failure}"))
    if shrink_s:
        history, outcome = shrink(history, outcome, shrink_s)
        _print(_comment(f"Shrunk to {len(history.steps)} steps: {outcome.failure}"))
        _print(history)


def _histories(seeds: range | None, files: list) -> Iterator[tuple[str, History]]:
    yield from files
    yield from ((f"seed {seed}", history_of(seed)) for seed in seeds or ())


def _read(path: Path) -> History:
    try:
        history = parse_history(path.read_text(), check_step)
        for name in history.setup.thresholds:
            constant_of(name)
        settings = history.setup.settings.items()
        parse_config("", assignments=[f"{key}={value}" for key, value in settings])
    except (ValueError, ConfigInvalid) as error:
        raise ValueError(f"{path}: {error}") from None
    return history


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        "scripts/simulate", description="Run the store under a seeded simulator."
    )
    add = parser.add_mutually_exclusive_group(required=True).add_argument
    add("--seeds", type=_seeds_of, metavar="A-B", help="one seed, or a range of them")
    add("--replay", type=Path, nargs="+", metavar="FILE", help="histories as text")
    add("--steps", action="store_true", help="list the steps and their arguments")
    members, text = partial(_number_of, 3), "count the calls of so many healthy members"
    add("--traffic", type=members, metavar="N", help=text)
    names, text = ("MEMBERS", "TENANTS"), "count an idle hour's requests to the bucket"
    add("--idle", type=partial(_number_of, 1), nargs=2, metavar=names, help=text)
    for name, default, least, meaning in (
        ("--seconds", math.inf, 1, "begin no further history after this time"),
        ("--failures", 1, 1, "stop after so many failures"),
        ("--shrink-seconds", 120, 0, "the time for shrinking each failure"),
    ):
        kind, text = partial(_number_of, least), f"{meaning} (default: {default})"
        parser.add_argument(name, type=kind, default=default, metavar="N", help=text)
    add = parser.add_argument
    add("--defect", choices=DEFECTS, help="put a known defect into the store")
    add("--trace", action="store_true", help="print all responses and server logs")
    add("--print", action="store_true", help="only print the histories")
    return parser


def _number_of(least: int, text: str) -> int:
    if not (text.isdecimal() and int(text) >= least):
        raise argparse.ArgumentTypeError(f"expected a whole number, {least} or more")
    return int(text)


def _seeds_of(text: str) -> range:
    match = re.fullmatch(r"(\d{1,18})(?:-(\d{1,18}))?", text)
    seeds = match and range(int(match[1]), int(match[2] or match[1]) + 1)
    if not seeds:
        raise argparse.ArgumentTypeError(f"{text!r} is not a seed or a range like 0-99")
    return seeds


def _comment(text: str) -> str:
    return "\n".join(f"# {line}" for line in text.splitlines())


def _print(value: object) -> None:
    sys.stdout.write(f"{value}\n")
    sys.stdout.flush()
