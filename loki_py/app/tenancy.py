"""Find out the store's tenancy, record it, and keep the API's `Tenancy` up to date.

The record is in the object store, so it moves with the lines and all members read it.
An ingester's data directory has a copy, for a start while the bucket is away.
Owns one task.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from pathlib import Path

import msgspec

from loki_py.api.auth.tenants import Tenancy
from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import TaskService, backoff_s, in_own_thread
from loki_py.base.system.durable_files import write_durably
from loki_py.base.time_units import MINUTE_NS
from loki_py.config.schema import Config
from loki_py.errors import ConfigInvalid, CorruptData, LokiError
from loki_py.model.tenancy import VERSION, Mode, TenancyRecord, tenancy_of
from loki_py.storage.abc import ObjectStore
from loki_py.storage.documents import Documents, decode_versioned
from loki_py.storage.identity import FOLDER
from loki_py.storage.inventory import has_lines, tenants_in

PREFIX = f"{FOLDER}/tenancy/"
COPY_NAME = "tenancy"

START_S_MAX = 5.0
"""How long the start of the process, or a request, waits for the object store."""

RETRY_S_MAX = 10.0

CHECK_S = 60.0
"""How often a member reads the record while another member may change it."""

OTHERS_MAX = 6
"""The search for tenants with data ends when it has found this many."""

REFUSAL_NS = 10 * MINUTE_NS
"""How long the status reports that a second name was refused."""

ASKING_NS, ASKING_S_MAX = MINUTE_NS, 0.5
"""How often other members are asked for their tenants, and how long a query waits."""

_log = logger_of("tenancy")
_UNNAMED = TenancyRecord(Mode.SHARED)
_decode = partial(decode_versioned, kind=TenancyRecord, version=VERSION, what="tenancy")


def tenancy_for(config: Config) -> Tenancy:
    """Return the API's view, with the mode if the settings alone decide it."""
    tenancy = Tenancy(
        enabled=False,
        no_auth_tenant=config.no_auth_tenant,
        accepts_several=config.querier.takes_several_tenants,
        is_required=config.auth_enabled,
    )
    is_separate = config.tenancy_mode is Mode.SEPARATE
    tenancy.follow(TenancyRecord(Mode.SEPARATE) if is_separate else None)
    return tenancy


@dataclass
class StoreTenancy(TaskService):
    """A `TenancyKeeper`. Start it after the ingester; used on one event loop.

    Attributes:
        has_ingester: other processes may have read-only access, and no disk.
        local_tenants: returns the tenants of our ingester.
        remote_tenants: returns those of the other members' ingesters.
        has_earlier_members: whether ingesters of a release without records may have
            lines that are not flushed.
        is_away: whether the bucket did not respond at the start.
        refusal: why the mode must not be used, if that was found after the start.
    """

    config: Config
    tenancy: Tenancy
    store: ObjectStore
    clock: Clock
    has_ingester: bool
    local_tenants: Callable[[], Collection[str]]
    remote_tenants: Callable[[], Awaitable[Collection[str]]] | None = None
    has_earlier_members: Callable[[], bool] = lambda: False
    is_away: Callable[[], bool] = lambda: False
    refusal: str = ""
    _at_start: frozenset[str] = frozenset()
    _copy: TenancyRecord | None = None
    _proposed_name: str = ""
    _has_others: bool = False
    _asked_ns: int | None = None
    _refused: tuple[str, int] | None = None  # a name, and the monotonic time
    _tried: asyncio.Event = field(default_factory=asyncio.Event)
    _wakeup: asyncio.Event = field(default_factory=asyncio.Event)

    async def start(self) -> None:
        """Raises: ConfigInvalid if the mode would hide lines."""
        earlier = [self.config.no_auth_tenant] if self.has_earlier_members() else []
        self._at_start = frozenset([*self.local_tenants(), *earlier])
        if self.has_ingester:
            self._copy = await asyncio.to_thread(self._read_copy)
        await super().start()
        await self._next_update()
        if self.refusal:
            await self.stop()
            raise ConfigInvalid(self.refusal)
        is_unchanged = self._copy and self.config.tenancy_mode in {
            None,
            self._copy.mode,
        }
        if self.tenancy.record is None and is_unchanged:
            self.tenancy.follow(self._copy)

    def reason_not_ready(self) -> str | None:
        return self.refusal or None

    def problem(self) -> str:
        """Return the cause for the status; "" unless a second name was just refused."""
        name, at_ns = self._refused or ("", 0)
        if not name or self.clock.monotonic_ns() - at_ns > REFUSAL_NS:
            return ""
        return self.tenancy.sharing(name)

    def note_refused(self, name: str) -> None:
        if not self.problem():
            _log.warning(
                "a second tenant is refused", reason=self.tenancy.sharing(name)
            )
        self._refused = name, self.clock.monotonic_ns()

    async def adopt(self, name: str) -> TenancyRecord | None:
        """Give a shared store its name, unless it has one; return its record.

        If the object store cannot record the name now, the task tries again.
        """
        if self.tenancy.record == _UNNAMED:
            self._proposed_name = self._proposed_name or name
            self._wakeup.set()
            await self._next_update()
        if self.tenancy.record == _UNNAMED:
            self.tenancy.follow(TenancyRecord(Mode.SHARED, self._proposed_name))
        return self.tenancy.record

    async def others_have_lines(self) -> bool:
        """Return whether a tenant besides `no_auth_tenant` is known to have lines."""
        self._note_tenants(self.local_tenants())
        now_ns = self.clock.monotonic_ns()
        is_due = self._asked_ns is None or now_ns - self._asked_ns >= ASKING_NS
        if self.remote_tenants and is_due and not self._has_others:
            self._asked_ns = now_ns
            with suppress(LokiError, TimeoutError):
                async with asyncio.timeout(ASKING_S_MAX):
                    self._note_tenants(await self.remote_tenants())
        return self._has_others

    async def _next_update(self) -> None:
        self._tried.clear()
        with suppress(TimeoutError):
            async with asyncio.timeout(0 if self.is_away() else START_S_MAX):
                await self._tried.wait()

    async def _run(self) -> None:
        failures = 0
        while True:
            self._wakeup.clear()
            pause_s: float | None = CHECK_S
            try:
                if await self._update():
                    pause_s = None
                failures, self.refusal = 0, ""
            except ConfigInvalid as error:
                self.refusal = str(error)
                self.tenancy.follow(None)
            except LokiError as error:
                failures += 1
                pause_s = backoff_s(failures, max_s=RETRY_S_MAX)
                if failures == 1:
                    _log.warning("tenancy not read or recorded", error=str(error))
            self._tried.set()
            with suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await self._wakeup.wait()

    async def _update(self) -> bool:
        """Decide and record the mode; return False if another member may change it.

        Raises: ConfigInvalid, Unavailable.
        """
        config, documents = self.config, Documents(self.store, _decode)
        # In this order, we see the record of every member whose flush we see.
        tenants = await in_own_thread(self._stored_tenants, name="tenancy")
        stored = await in_own_thread(partial(documents.find, PREFIX), name="tenancy")
        self._note_tenants(tenants := tenants | self._at_start)
        before = stored or self._copy
        found = tenancy_of(config.tenancy_mode, before, tenants, config.no_auth_tenant)
        if is_naming := found == _UNNAMED and bool(self._proposed_name):
            found = TenancyRecord(Mode.SHARED, self._proposed_name)
        if found.mode is not Mode.SEPARATE:
            _check_sources(config)
        elif found != before and tenants == {config.no_auth_tenant}:
            _log.warning(
                "tenants are now separate; earlier lines are found only under one name",
                tenant=config.no_auth_tenant,
            )
        await self._use(found)
        if found != stored and (self.has_ingester or is_naming):
            put = partial(documents.put, PREFIX, found, now_ns=self.clock.now_ns())
            await in_own_thread(put, name="tenancy")
        is_settled = config.tenancy_mode or (stored and stored.mode is not Mode.SHARED)
        return bool(is_settled) or not config.is_clustered

    async def _use(self, record: TenancyRecord) -> None:
        if record != self.tenancy.record:
            _log.info("tenancy", mode=record.mode.value, name=record.name)
        self.tenancy.follow(record)
        if self.has_ingester and record != self._copy:
            data = [msgspec.json.encode(record)]
            try:
                await asyncio.to_thread(write_durably, self._copy_path, data)
            except OSError as error:  # a full disk must not stop what frees it
                _log.warning("tenancy not copied", reason=str(error))
            else:
                self._copy = record

    def _stored_tenants(self) -> set[str]:
        """Return the first tenants that have flushed lines. Blocking."""
        found = filter(partial(has_lines, self.store), tenants_in(self.store))
        return {*islice(found, OTHERS_MAX)}

    def _note_tenants(self, tenants: Collection[str]) -> None:
        self._has_others |= any(each != self.config.no_auth_tenant for each in tenants)

    @property
    def _copy_path(self) -> Path:
        return Path(self.config.common.path_prefix, COPY_NAME)

    def _read_copy(self) -> TenancyRecord | None:
        with suppress(OSError, CorruptData):  # the object store has the original
            return _decode(self._copy_path.read_bytes())
        return None


def _check_sources(config: Config) -> None:
    """Refuse syslog and the feeder a tenant that no query could name."""
    try:
        config.check_sources(is_separate=False)
    except ValueError as error:
        raise ConfigInvalid(str(error)) from None
