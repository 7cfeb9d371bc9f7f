"""Split a long query into time ranges ("parts") that are fetched concurrently.

Each part can be saved as `<prefix>_<start>_<end>.part`, with times in UTC, so that an
interrupted query can resume. The file's name ends in `.tmp` while it is being written,
so a `.part` file is always complete.

Each entry is printed with all its labels, because a file has no header that could list
the common labels.
"""

import shutil
import sys
import threading
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Annotated, TextIO

import typer

from loki_py.base.time_units import NS_PER_S
from loki_py.cli.options import option, usage_errors
from loki_py.cli.query.printing import lines_of, rows_of
from loki_py.cli.query.runner import IsMetric, QueryRunner, RangeQuery, print_lines
from loki_py.config.units import parse_duration_ns
from loki_py.errors import LokiError

_part_option = partial(option, rich_help_panel="Long results in parts")
_WORKERS = _part_option(
    "Parts requested at the same time, without --limit; 1 does not divide the range.",
    "--parallel-max-workers",
    min=1,
)
_PREFIX = _part_option(
    "Write each part to PREFIX_<start>_<end>.part, with times in UTC. Without it, parts"
    " are printed in the order in which they arrive.",
    "--part-path-prefix",
)
_OVERWRITE = _part_option(
    "Request parts again even if their files exist.", "--overwrite-completed-parts"
)
_MERGE = _part_option("Print the files in order and delete them.", "--merge-parts")


@dataclass(frozen=True, slots=True)
class PartOptions:
    """The options that split a long query into time ranges ("parts")."""

    parallel_duration: Annotated[str, _part_option("Length of a part.")] = "1h"
    workers: Annotated[int, _WORKERS] = 1
    prefix: Annotated[str, _PREFIX] = ""
    overwrite: Annotated[bool, _OVERWRITE] = False
    merge: Annotated[bool, _MERGE] = False
    keep: Annotated[
        bool, _part_option("Keep the files after --merge-parts.", "--keep-parts")
    ] = False

    def check(self, *, allows_partial: bool) -> None:
        self.part_ns()  # validates --parallel-duration even if it is not used
        if allows_partial and self.prefix:
            raise typer.BadParameter(
                "--allow-partial-response cannot be used with --part-path-prefix,"
                " because later runs take the files for complete"
            )

    def part_ns(self) -> int:
        with usage_errors("--parallel-duration: {}; write 15m or 1h"):
            duration_ns = parse_duration_ns(self.parallel_duration)
        if duration_ns < NS_PER_S:
            # The times in the names of part files have a resolution of one second.
            raise typer.BadParameter("--parallel-duration must be at least 1s")
        return duration_ns


class PartsRefused(LokiError):
    """The query cannot be split into time ranges."""


class Parts:
    def __init__(self, runner: QueryRunner, parts: PartOptions) -> None:
        self._runner = runner
        self._parts = parts
        keeps_files = bool(parts.prefix) and not parts.merge
        self._style = replace(
            runner.look,
            has_common_labels=True,
            is_inert=runner.look.is_inert and not keeps_files,
        )
        self._print_lock = threading.Lock()
        self._stopped = threading.Event()

    def query(self, request: RangeQuery) -> None:
        """Print all entries of a range, or write them to files.

        Raises: RequestFailed, PartsRefused, OSError; complete parts are kept.
        """
        parts = self._parts
        requests = self._divided(request) if parts.workers > 1 else [request]
        with ThreadPoolExecutor(min(parts.workers, len(requests))) as threads:
            tasks = [threads.submit(self._part, part) for part in requests]
            try:
                for task in tasks:
                    self._merge(task)
            except BaseException:
                self._stopped.set()
                threads.shutdown(cancel_futures=True)
                raise

    def _divided(self, request: RangeQuery) -> list[RangeQuery]:
        """Split the query into consecutive time ranges, in the order of output."""
        length_ns, end_ns = self._parts.part_ns(), request.end_ns
        starts = range(request.start_ns, end_ns, length_ns)
        # No limit, because an overall limit would require fetching the parts in order.
        return [
            replace(request, start_ns=at, end_ns=min(at + length_ns, end_ns), limit=0)
            for at in (starts if request.forward else reversed(starts))
        ]

    def _merge(self, task: Future[Path | None]) -> None:
        path = task.result()
        if path is None or not self._parts.merge:
            return
        with path.open(encoding="utf-8", newline="") as file:
            shutil.copyfileobj(file, sys.stdout)
        if not self._parts.keep:
            path.unlink()

    def _part(self, request: RangeQuery) -> Path | None:
        """Query one time range; return its `.part` file, or None if it was printed."""
        if not self._parts.prefix:
            self._write(request, sys.stdout)
            return None
        span = f"{_stamp(request.start_ns)}_{_stamp(request.end_ns)}"
        path = Path(f"{self._parts.prefix}_{span}.part")
        if path.exists() and not self._parts.overwrite:
            self._runner.note(f"{path} already exists")
            return path
        temporary = path.with_name(f"{path.name}.tmp")
        try:
            with temporary.open("w", encoding="utf-8", newline="") as out:
                self._write(replace(request, is_strict=True), out)
            temporary.replace(path)
        finally:
            temporary.unlink(missing_ok=True)
        return path

    def _write(self, request: RangeQuery, out: TextIO) -> None:
        try:
            for found in self._runner.pages(request):
                if self._stopped.is_set():
                    raise PartsRefused("another part failed")
                with self._print_lock:
                    print_lines(lines_of(rows_of(found), self._style, ()), out)
        except IsMetric:
            raise PartsRefused(
                "a metric query cannot be divided into parts; leave out"
                " --parallel-max-workers and --part-path-prefix"
            ) from None


def _stamp(time_ns: int) -> str:
    return f"{datetime.fromtimestamp(time_ns // NS_PER_S, tz=UTC):%Y%m%dT%H%M%S}"
