"""A history: what is simulated, and the steps that happen to it. As values and as text.

    setup seed=7 nodes=3 factor=3 …
    set ingester.head_size=4KB
    threshold chunks.pack_order.ROW_GROUP_ROWS_MAX=16
    push node=1 tenant=large lines=20 … then_ms=300 seed=4711

Every step has a seed of its own, so it does much the same when others are left out.
"""

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field

Arguments = Mapping[str, int | str]


@dataclass(frozen=True)
class Setup:
    """The installation at the start.

    Attributes:
        nodes: how many processes run. One process alone has no etcd.
        readers: how many of them have the targets `read` and `backend` only; the
            others then have `write`.
        zones: 0 without zone awareness.
        store: `bucket`, or `directory` for the disk of a single process.
        jitter_us: the typical delay before a thread runs.
        settings: as `--set` takes them.
        thresholds: values for constants of `loki_py`, by module and name.
    """

    seed: int
    nodes: int = 1
    factor: int = 1
    readers: int = 0
    zones: int = 0
    store: str = "bucket"
    jitter_us: int = 100
    settings: Mapping[str, str] = field(default_factory=dict)
    thresholds: Mapping[str, int] = field(default_factory=dict)

    @property
    def is_cluster(self) -> bool:
        return self.nodes > 1


@dataclass(frozen=True)
class Step:
    """An operation or a fault.

    Attributes:
        then_ms: when the next step begins; at -1, once this one has ended.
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


def parse_history(text: str) -> History:
    """Return the history; lines that begin with `#` are comments.

    Raises: ValueError, with the number of the line.
    """
    setup, settings, thresholds, steps = {"seed": 0}, {}, {}, []
    for number, line in enumerate(text.splitlines(), start=1):
        if not line.strip() or line.startswith("#"):
            continue
        name, *words = line.split()
        if not all("=" in word for word in words):
            raise ValueError(f"line {number}: expected name=value after {name!r}")
        texts = dict(word.split("=", 1) for word in words)
        values = {
            k: int(v) if v.lstrip("-").isdecimal() else v for k, v in texts.items()
        }
        if name == "setup":
            setup |= values
        elif name == "set":
            settings |= texts
        elif name == "threshold":
            thresholds |= values
        else:
            then_ms, seed = values.pop("then_ms", -1), values.pop("seed", 0)
            steps.append(Step(name, values, then_ms, seed))
    try:
        return History(Setup(**setup, settings=settings, thresholds=thresholds), steps)
    except TypeError as error:
        raise ValueError(f"setup: {error}") from None


def _line_of(name: str, arguments: Arguments) -> str:
    return " ".join([name, *(f"{key}={value}" for key, value in arguments.items())])
