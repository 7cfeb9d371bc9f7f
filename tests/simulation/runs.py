"""Run one history, in a forked process.

Forking keeps caches and patched constants from carrying over to the next run, and
killed servers need no cleanup. Garbage collection is disabled during a run, because it
would execute the `finally` blocks of killed servers.
"""

import contextlib
import faulthandler
import gc
import hashlib
import importlib
import os
import pickle
import random
import resource
import signal
import sys
import tempfile
import traceback
import warnings
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

import grpc
import structlog
from simulation.entries import DAY_NS, SECOND_NS
from simulation.generation import THRESHOLDS
from simulation.history import History, Step
from simulation.housekeeping import finish
from simulation.platform.loop import Injected
from simulation.platform.network import Broken
from simulation.platform.scheduler import SCHEDULER, Process
from simulation.recovery import end_steps, heal, note_calm
from simulation.steps import KINDS, NotPossible, Violation
from simulation.world import World

from loki_py.base.kernels.sandbox import compiled
from loki_py.base.runtime import scheduler
from loki_py.config.loader import parse_config
from loki_py.errors import CorruptData, LokiError

FIRST_DAY_NS = 1_749_513_600 * SECOND_NS  # 2025-06-10
STEP_S_MAX = 2.0
"""The longest wait for a non-exclusive step to end, if its `then_ms` is -1."""

REAL_S_MAX = 300
"""The real-time limit of a step; a run in which one takes longer is assumed to hang."""

PRELOADED = (
    "loki_py.app.member.serving",
    "loki_py.app.routes",
    "loki_py.app.children.pool",
    "loki_py.api.push.lines_decoder",
    "anyio._backends._asyncio",
)
"""Modules that servers import lazily."""

MEMORY_FOLDER = Path("/dev/shm")
FORESEEN = (LokiError, OSError, grpc.aio.AioRpcError, Broken, Injected)
"""The exception types that faults may cause.

Any other exception that ends a task or is logged is a bug, and so is `CorruptData`.
"""

EVENTS = {
    "WAL replayed": "WAL replayed",
    "a worker has ended, and is replaced": "worker replaced",
    "packs are written without workers": "flush without its worker",
    "handed over": "chunks handed over",
    "shard grows": "shard grows",
    "shard moves": "shard moves",
    "shard shrinks": "shard shrinks",
    "packs merged": "packs merged",
    "merges are left for the next round": "merges postponed",
    "lost flush uploaded again": "lost flush uploaded again",
    "merge undone": "merge undone",
    "object store refused": "store refused",
    "ingester runs, but cannot be called": "unreachable ingester reported",
    "this disk has a new instance id": "holder renamed",
    "etcd has lost its holders; writing back those of this disk": "holders restored",
    "claims withdrawn, because etcd did not take a new one in time": "claims withdrawn",
    "repair ended": "ring repaired",
    "day is over a size limit, and hidden until it is removed": "day over a size limit",
    "pack had no index file, and was indexed again": "pack indexed again",
}
"""Maps log messages of the store to the coverage items that they count for."""

COUNTS = {"packs_kept": "packs kept by a merge", "further_windows": "day divided"}
"""Maps fields of log events to the coverage items that count if they are above 0."""


@dataclass
class Outcome:
    """The result of running a history.

    Attributes:
        failure: what went wrong; "" if every check passed.
        steps_begun: how many steps of the history had begun when the run ended.
        is_late: whether the failure came after all steps had ended.
        digest: a hash of the history, its trace and the kind of failure.
    """

    failure: str = ""
    steps_begun: int = 0
    is_late: bool = False
    reached: Counter[str] = field(default_factory=Counter)
    trace: list[str] = field(default_factory=list)
    digest: str = ""

    @property
    def steps(self) -> int:
        return sum(n for what, n in self.reached.items() if what.startswith("step: "))

    @property
    def kind(self) -> str:
        """What failed, without the details."""
        return self.failure.partition(":")[0]


@dataclass(frozen=True)
class Options:
    """How a history is run.

    Attributes:
        is_verbose: whether the outcome gets a trace, with the logs of the servers.
        finishes: whether the store must recover and finish its work after the steps.
        first: runs when the store is ready, before the steps.
    """

    is_verbose: bool = False
    finishes: bool = True
    first: Callable[[World], None] = lambda _: None
    real_s_max: int = REAL_S_MAX


class Run:
    """Executes the steps of a history, and inspects the servers' logs."""

    def __init__(self, history: History, folder: Path, options: Options) -> None:
        self.outcome = Outcome()
        self.world: World | None = None
        self.log: list[str] = []
        self._history, self._folder, self._options = history, folder, options

    def main(self) -> None:
        world = self.world = World(self._history.setup, self._folder, self._check_error)
        world.start()
        heal(world)
        self._options.first(world)
        for step in self._history.steps:
            _expect_progress(self._options)
            self.outcome.steps_begun += 1
            world.wait_for_a_node()
            note_calm(world)
            self._begin(world, step)
        _expect_progress(self._options)
        world.note("the steps end")
        end_steps(world)
        if self._options.finishes:
            self.outcome.is_late = True
            finish(world)

    def on_event(self, _logger: object, level: str, event: dict) -> None:
        """Handle a log event of a server; a structlog processor."""
        fiber, message = SCHEDULER.current, event.pop("event")
        if fiber is not None and fiber.process.is_alive and level != "debug":
            error = event.pop("exc_info", None)
            if error := sys.exception() if error is True else error:
                self._check_error(error)
                event["exception"] = repr(error)
            if message == "background task failed":
                self._check_task_failure(error, is_fatal=event["exiting"] == "true")
            if message in EVENTS:
                self.world.reach(EVENTS[message])
            for name in COUNTS.keys() & event.keys():
                if int(event[name]):
                    self.world.reach(COUNTS[name])
            if self._options.is_verbose:
                fields = " ".join(f"{key}={value}" for key, value in event.items())
                where = f"{SCHEDULER.now_s:11.4f}     [{fiber.process.host}]"
                self.log.append(f"{where} {level}: {message} {fields}")
        raise structlog.DropEvent

    def _begin(self, world: World, step: Step) -> None:
        kind, work = KINDS[step.name], _Work(world, step)
        SCHEDULER.rng.seed(step.seed)
        random.seed(step.seed)
        world.note(str(step))
        if kind.is_exclusive:
            work()
            return
        fiber = world.in_background(work)
        if step.then_ms < 0:
            fiber.ended.wait_for(lambda: fiber.is_done, STEP_S_MAX)
        else:
            SCHEDULER.sleep(step.then_ms / 1_000)

    def _check_task_failure(self, error: BaseException, *, is_fatal: bool) -> None:
        """Only injected exceptions may reach the supervisor; tasks handle faults."""
        self.world.reach(f"task failed: {'exit' if is_fatal else 'restart'}")
        if not isinstance(error, Injected):
            text = "".join(traceback.format_exception(error))
            SCHEDULER.fail(Violation(f"a background task has failed:\n{text}"))

    def _check_error(self, error: BaseException) -> None:
        if not isinstance(error, FORESEEN) or isinstance(error, CorruptData):
            text = "".join(traceback.format_exception(error))
            SCHEDULER.fail(Violation(f"{type(error).__name__} in the store:\n{text}"))


@dataclass
class _Work:
    world: World
    step: Step

    def __call__(self) -> None:
        step, name = self.step, f"step: {self.step.name}"
        # Different steps with the same seed must not generate the same entries.
        rng = random.Random(f"{step.seed} {step.name} {step.arguments}")
        self.world.reached[name] += 1
        try:
            if not KINDS[step.name].fits(self.world.setup):
                raise NotPossible  # noqa: TRY301
            KINDS[step.name].function(self.world, rng, **step.arguments)
        except NotPossible:
            self.world.note(f"  {step.name}: not possible now")
            self.world.reached[name] -= 1

    def __str__(self) -> str:
        return str(self.step)


def constant_of(path: str) -> tuple[object, str]:
    """Return the module and name of the `loki_py` constant at a dotted path.

    Raises: ValueError if there is no such constant.
    """
    module, _, name = path.rpartition(".")
    with contextlib.suppress(ImportError):
        if hasattr(found := importlib.import_module(f"loki_py.{module}"), name):
            return found, name
    raise ValueError(f"loki_py has no constant {path}")


def prepare() -> None:
    """Do the setup that all runs share, except for anything that starts threads."""
    for name in PRELOADED:
        importlib.import_module(name)
    for path in THRESHOLDS:
        constant_of(path)
    # Reading a history file parses a config, so do the same when running from seeds.
    parse_config("")
    compiled()
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    gc.freeze()


def run(history: History, options: Options) -> Outcome:
    parent = MEMORY_FOLDER if MEMORY_FOLDER.is_dir() else None
    with tempfile.TemporaryDirectory(prefix="simulation-", dir=parent) as folder:
        path = Path(folder, "outcome")
        if not (pid := os.fork()):
            try:
                path.write_bytes(pickle.dumps(_run_here(history, folder, options)))
            except Exception:  # noqa: BLE001  # reported by the parent
                traceback.print_exc()
            finally:
                os._exit(0)
        try:
            status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        except KeyboardInterrupt:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
                os.waitpid(pid, 0)
            raise
        if path.exists():
            return pickle.loads(path.read_bytes())
    return Outcome(
        f"the run has crashed or hangs: status {status}",
        len(history.steps),
        is_late=True,
    )


def _run_here(history: History, folder: str, options: Options) -> Outcome:
    gc.disable()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_IGN)  # the parent ends this process
    faulthandler.enable()
    # The alarm keeps the trace, but cannot end a fiber that never waits.
    signal.signal(signal.SIGALRM, lambda *_: SCHEDULER.fail(Violation("the run hangs")))
    _expect_progress(options)
    warnings.simplefilter("ignore")
    setup = history.setup
    for path, value in setup.thresholds.items():
        setattr(*constant_of(path), value)
    SCHEDULER.epoch_ns = FIRST_DAY_NS + random.Random(setup.seed).randrange(DAY_NS)
    SCHEDULER.jitter_s = setup.jitter_us / 1e6
    SCHEDULER.rng.seed(setup.seed)
    random.seed(setup.seed)
    # Reset the store's own scheduler, which has already read the real clock.
    scheduler.SCHEDULER.__init__(lambda: SCHEDULER.now_s)
    state = Run(history, Path(folder), options)
    structlog.configure(processors=[state.on_event], cache_logger_on_first_use=True)
    SCHEDULER.run(Process("operator"), state.main)
    outcome = state.outcome
    trace = [line.replace(folder, "") for line in state.world.trace]
    outcome.failure = _text_of(SCHEDULER.failure).replace(folder, "")
    outcome.reached = +state.world.reached
    if options.is_verbose:
        outcome.trace = sorted(
            trace + state.log, key=lambda line: float(line.split()[0])
        )
    recorded = "\n".join([str(history), *trace, outcome.kind])
    outcome.digest = hashlib.sha256(recorded.encode()).hexdigest()
    return outcome


def _expect_progress(options: Options) -> None:
    """Restart the time limit, which would otherwise depend on a history's length."""
    signal.alarm(options.real_s_max)
    faulthandler.dump_traceback_later(options.real_s_max + 30, exit=True)


def _text_of(error: BaseException | None) -> str:
    if error is None or isinstance(error, Violation):
        return str(error or "")
    text = "".join(traceback.format_exception(error))
    return f"{type(error).__name__} in the simulator:\n{text}"
