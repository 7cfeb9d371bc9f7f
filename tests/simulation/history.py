"""A history: the simulated setup and its steps, as values and as text.

    setup seed=7 nodes=3 factor=3 …
    set ingester.head_size=4KB
    threshold chunks.pack.order.ROW_GROUP_ROWS_MAX=16
    push node=1 tenant=large lines=20 … then_ms=300 seed=4711

Every step has its own seed, so it behaves much the same when other steps are removed.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass, field, fields, replace

NODES_MAX = 9

Arguments = Mapping[str, int | str]


@dataclass(frozen=True)
class Setup:
    """The simulated deployment at the start of a history.

    Attributes:
        nodes: how many processes run. A single process runs without etcd.
        readers: how many nodes run only the targets `read` and `backend`. If this is
            not 0, the other nodes run only `write`.
        zones: the number of availability zones; 0 disables zone awareness.
        workers: those of each node, except node 1, which has none.
        store: `bucket`, or `directory` if a single process keeps packs on its own disk.
        jitter_us: the typical delay before a thread runs.
        settings: keys and values as for `--set`.
        thresholds: values for constants of `loki_py`, by module and name.
    """

    seed: int
    nodes: int = 1
    factor: int = 1
    readers: int = 0
    zones: int = 0
    workers: int = 0
    store: str = "bucket"
    jitter_us: int = 100
    settings: Mapping[str, str] = field(default_factory=dict)
    thresholds: Mapping[str, int] = field(default_factory=dict)

    def __post_init__(self) -> None:
        for name in (
            "seed",
            "nodes",
            "factor",
            "readers",
            "zones",
            "workers",
            "jitter_us",
        ):
            _require(isinstance(getattr(self, name), int), f"{name} is a whole number")
        writers = self.nodes - self.readers
        _require(1 <= self.nodes <= NODES_MAX, f"nodes is 1 to {NODES_MAX}")
        _require(0 < writers <= self.nodes, "readers is 0 or more, and less than nodes")
        _require(1 <= self.factor <= writers, f"factor is 1 to {writers}, the writers")
        _require(
            self.zones == 0 or self.zones >= self.factor,
            "zones is 0, or factor or more",
        )
        _require(0 <= self.workers <= 8, "workers is 0 to 8")
        _require(self.jitter_us > 0, "jitter_us is above 0")
        stores = ("bucket",) if self.is_cluster else ("bucket", "directory")
        _require(self.store in stores, f"store is {' or '.join(stores)}")

    @property
    def is_cluster(self) -> bool:
        return self.nodes > 1

    @property
    def machines_count(self) -> int:
        """The nodes that run at first, and those that steps can add."""
        return 1 if not self.is_cluster else 5 if self.nodes <= 5 else NODES_MAX


@dataclass(frozen=True)
class Step:
    """An operation or a fault.

    Attributes:
        then_ms: the delay from this step's start until the next step starts; -1 waits
            for this step to end, but at most `runs.STEP_S_MAX` seconds. An exclusive
            step ignores this and always runs to its end.
    """

    name: str
    arguments: Arguments
    then_ms: int = -1
    seed: int = 0

    def __str__(self) -> str:
        timing = {"then_ms": self.then_ms} if self.then_ms >= 0 else {}
        return _line_of(self.name, {**self.arguments, **timing, "seed": self.seed})


@dataclass(frozen=True)
class History:
    setup: Setup
    steps: Sequence[Step]

    def __str__(self) -> str:
        setup = asdict(self.setup)
        settings, thresholds = setup.pop("settings"), setup.pop("thresholds")
        lines = [_line_of("setup", setup)]
        lines += [f"set {key}={value}" for key, value in settings.items()]
        lines += [f"threshold {key}={value}" for key, value in thresholds.items()]
        return "\n".join([*lines, *map(str, self.steps)]) + "\n"


def parse_history(text: str, check: Callable[[Step], None] = lambda _: None) -> History:
    """Parse the text form of a history; `#` begins a comment.

    Raises: ValueError with the line number, if a line is invalid or `check` rejects a
    step.
    """
    setups, settings, thresholds, steps = [], {}, {}, []
    for number, line in enumerate(text.splitlines(), start=1):
        if not (words := line.partition("#")[0].split()):
            continue
        try:
            name, texts = words[0], _texts_of(words)
            values = {key: _value_of(each) for key, each in texts.items()}
            if name == "setup":
                _require(not setups, "a file has one history, with one setup")
                unknown = values.keys() - {each.name for each in fields(Setup)[:-2]}
                _require(not unknown, f"setup has no {min(unknown, default='')}")
                setups.append(Setup(**{"seed": 0} | values))
            elif name == "set":
                settings |= texts
            elif name == "threshold":
                thresholds |= {key: int(each) for key, each in texts.items()}
            else:
                timing = values.pop("then_ms", -1), values.pop("seed", 0)
                steps.append(Step(name, values, *map(int, timing)))
                check(steps[-1])
        except ValueError as error:
            raise ValueError(f"line {number}: {error}") from None
    _require(bool(steps), "there is no step")
    setup = setups[0] if setups else Setup(0)
    return History(replace(setup, settings=settings, thresholds=thresholds), steps)


def _texts_of(words: list[str]) -> dict[str, str]:
    is_paired = all("=" in word for word in words[1:])
    _require(is_paired, f"expected name=value after {words[0]!r}")
    return dict(word.split("=", 1) for word in words[1:])


def _value_of(text: str) -> int | str:
    return int(text) if text.removeprefix("-").isdecimal() else text


def _require(holds: object, rule: str) -> None:
    if not holds:
        raise ValueError(rule)


def _line_of(name: str, arguments: Arguments) -> str:
    return " ".join([name, *(f"{key}={value}" for key, value in arguments.items())])
