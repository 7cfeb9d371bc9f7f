"""Per-tenant limits from files that are read again while the process runs.

One background task reloads the files. If a file is unreadable or invalid, the last
valid limits stay in force, and a metric and the log report the failure.
"""

import asyncio
import gzip
import io
import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from prometheus_client import CollectorRegistry

from loki_py.base.encoding.text import text_of
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.metrics import Metrics
from loki_py.base.runtime.reloading import Contents, failure_text, read_settled
from loki_py.base.runtime.tasks import TaskService, in_own_thread
from loki_py.base.system.file_errors import described
from loki_py.base.time_units import NS_PER_S
from loki_py.config.limits import Limits
from loki_py.config.runtime_files import errors_at, parse_runtime_files
from loki_py.config.units import MIB, print_bytes
from loki_py.errors import ConfigInvalid

LIMIT_DIFFERS = "limit has less effect than in Loki"
UNZIPPED_BYTES_MAX = 64 * MIB

_GZIP_MAGIC = b"\x1f\x8b"

_log = logger_of("overrides")


class FileOverrides(TaskService):
    """The limits in force: defaults, and what the files say per tenant.

    A tenant's `Limits` stay the same object until a file's text changes.

    Args:
        paths: the override files; if empty, every tenant has the defaults.
        check: raises ConfigInvalid for limits that a component cannot work with.

    Attributes:
        logs_push_errors: `limited_log_push_errors` of the tenants that set it.
        contents: those of the files, when they were last valid.
        on_change: called after a reload has changed the limits.
        error: why the last reload failed; empty if it did not.
    """

    def __init__(
        self,
        paths: Sequence[Path],
        defaults: Limits,
        *,
        period_ns: int,
        registry: CollectorRegistry,
        check: Callable[[Limits], None] = lambda _: None,
    ) -> None:
        self.defaults = defaults
        self._paths = tuple(paths)
        self._period_s = period_ns / NS_PER_S
        self._check = check
        self.contents: Contents = ()
        self.tenants: Mapping[str, Limits] = {}
        self.logs_push_errors: Mapping[str, bool] = {}
        self.on_change: list[Callable[[], None]] = []
        self.error = ""
        new = Metrics(registry, "loki_runtime_config_")
        self._succeeded = new.gauge(
            "last_reload_successful",
            "Whether the last runtime-config reload attempt was successful.",
        )
        self._succeeded_at = new.gauge(
            "last_reload_success_timestamp_seconds",
            "When the runtime-config was last read successfully.",
        )
        self._failures = new.counter(
            "reload_failures", "Reload attempts of the runtime-config that failed."
        )

    def limits_of(self, tenant: str) -> Limits:
        """Return the tenant's limits, the defaults if it has none."""
        return self.tenants.get(tenant, self.defaults)

    def load(self) -> None:
        """Read the files and apply their limits; on any error, apply nothing. Blocking.

        Raises: ConfigInvalid, naming the file. Any error sets the success metric to 0.
        """
        with self._counted():
            self._apply(self._read())

    async def start(self) -> None:
        """Read the files once, then again every period.

        Raises: ConfigInvalid if the first reading fails or the defaults are bad.
        """
        with errors_at("limits_config."):
            self._check(self.defaults)
        for name, remark in self.defaults.remarks().items():
            _log.warning(LIMIT_DIFFERS, key=f"limits_config.{name}", why=remark)
        self.load()
        await super().start()

    async def _run(self) -> None:
        while self._paths:
            await asyncio.sleep(self._period_s)
            try:
                before = self.tenants
                with self._counted():
                    self._apply(await in_own_thread(self._read, name="reload"))
                if self.tenants is not before:
                    for listener in self.on_change:
                        listener()
                self.error = ""
            except Exception as error:  # noqa: BLE001  # the file may be fixed later
                self.error = failure_text(error)
                _log.error("overrides are not reloaded", error=self.error)

    @contextmanager
    def _counted(self) -> Iterator[None]:
        try:
            yield
        except Exception:
            self._succeeded.set(0)
            self._failures.inc()
            raise
        self._succeeded.set(1)
        self._succeeded_at.set_to_current_time()

    def _read(self) -> Contents:
        try:
            return read_settled(self._paths, self.contents)
        except OSError as error:
            raise ConfigInvalid(described(error)) from None

    def _apply(self, contents: Contents) -> None:
        if contents != self.contents:
            self.use(contents)
            _log_remarks(self.tenants)

    def use(self, contents: Contents) -> None:
        """Apply the limits in these contents of the files. Raises: ConfigInvalid."""
        texts = {}
        for path, data in zip(self._paths, contents, strict=True):
            with errors_at(f"{path}: "):
                texts[str(path)] = text_of(_unzipped(data))
        read = parse_runtime_files(texts, self.defaults, self._check)
        self.tenants, self.logs_push_errors = read
        self.contents = contents


def _unzipped(data: bytes) -> bytes:
    """Return the content of a file that may be compressed with gzip.

    Raises: ValueError.
    """
    if not data.startswith(_GZIP_MAGIC):
        return data
    try:
        with gzip.open(io.BytesIO(data)) as file:
            data = file.read(UNZIPPED_BYTES_MAX + 1)
    except (OSError, EOFError, zlib.error) as error:
        raise ValueError(f"not valid gzip: {error}") from None
    if len(data) > UNZIPPED_BYTES_MAX:
        raise ValueError(f"it expands to more than {print_bytes(UNZIPPED_BYTES_MAX)}")
    return data


def _log_remarks(tenants: Mapping[str, Limits]) -> None:
    """Warn once about each limit that has less effect than in Loki."""
    tenants_of: dict[tuple[str, str], list[str]] = {}
    for tenant, limits in tenants.items():
        for remark in limits.remarks().items():
            tenants_of.setdefault(remark, []).append(tenant)
    for (limit, why), names in tenants_of.items():
        key = f"overrides.{names[0]}.{limit}"
        _log.warning(LIMIT_DIFFERS, key=key, why=why, tenants=len(names))
