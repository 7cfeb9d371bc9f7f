"""Per-tenant limits from files that are read again while the process runs.

One background task reloads the files. If a file is unreadable or invalid, the last
valid limits stay in force, and a metric and the log report the failure.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from prometheus_client import CollectorRegistry

from loki_py.base.encoding.text import text_of
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.metrics import Metrics
from loki_py.base.runtime.reloading import Contents, failure_text, read_settled
from loki_py.base.runtime.tasks import TaskService, in_own_thread
from loki_py.config.limits import Limits, parse_overrides, parse_push_error_switches
from loki_py.errors import ConfigInvalid

LIMIT_DIFFERS = "limit has less effect than in Loki"

_log = logger_of("overrides")


class FileOverrides(TaskService):
    """The limits in force: defaults, and what the files say per tenant.

    Where several files name a tenant, the last file wins. A tenant's `Limits`
    stay the same object until a file's text changes.

    Args:
        paths: the override files; if empty, every tenant has the defaults.
        check: raises ConfigInvalid for limits that a component cannot work with.

    Attributes:
        logs_push_errors: `limited_log_push_errors` of the tenants that set it.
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
        self._period_s = period_ns / 1e9
        self._check = check
        self._contents: Contents = ()
        self.tenants: Mapping[str, Limits] = {}
        self.logs_push_errors: Mapping[str, bool] = {}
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
        with _errors_at("limits_config."):
            self._check(self.defaults)
        for name, remark in self.defaults.remarks().items():
            _log.warning(LIMIT_DIFFERS, key=f"limits_config.{name}", why=remark)
        self.load()
        await super().start()

    async def _run(self) -> None:
        while self._paths:
            await asyncio.sleep(self._period_s)
            try:
                with self._counted():
                    self._apply(await in_own_thread(self._read, name="reload"))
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
            return read_settled(self._paths, self._contents)
        except OSError as error:
            raise ConfigInvalid(f"{error.filename}: {error.strerror}") from None

    def _apply(self, contents: Contents) -> None:
        if contents == self._contents:
            return
        tenants: dict[str, Limits] = {}
        switches: dict[str, bool] = {}
        for path, data in zip(self._paths, contents, strict=True):
            with _errors_at(f"{path}: "):
                text = text_of(data)
                for tenant, limits in parse_overrides(text, self.defaults).items():
                    with _errors_at(f"overrides.{tenant}: "):
                        self._check(limits)
                    tenants[tenant] = limits
                if "limited_log_push_errors" in text:  # parsing a long file is slow
                    switches |= parse_push_error_switches(text)
        self.tenants, self.logs_push_errors = tenants, switches
        self._contents = contents
        _log_remarks(tenants)


@contextmanager
def _errors_at(place: str) -> Iterator[None]:
    """Raise errors as ConfigInvalid, with `place` as a prefix of the message."""
    try:
        yield
    except (ValueError, ConfigInvalid) as error:
        raise ConfigInvalid(f"{place}{error}") from None


def _log_remarks(tenants: Mapping[str, Limits]) -> None:
    """Warn once about each limit that has less effect than in Loki."""
    tenants_of: dict[tuple[str, str], list[str]] = {}
    for tenant, limits in tenants.items():
        for remark in limits.remarks().items():
            tenants_of.setdefault(remark, []).append(tenant)
    for (limit, why), names in tenants_of.items():
        key = f"overrides.{names[0]}.{limit}"
        _log.warning(LIMIT_DIFFERS, key=key, why=why, tenants=len(names))
