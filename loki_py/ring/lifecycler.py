"""Maintain this process's entry in a ring: register, update it, leave.

Owns one task, one lease and the tokens file. Start the lifecycler early and stop it
last. Call `join` when pushes can be accepted, and `leave` when they should end. If the
store cannot be reached, the instance keeps serving, and registers again with its old
tokens when the store is back.
"""

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import msgspec

from loki_py.base.encoding.typed_json import decoder_of
from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import TaskService, backoff_s
from loki_py.base.system.durable_files import write_durably
from loki_py.base.time_units import NS_PER_S
from loki_py.errors import LokiError, Unavailable
from loki_py.ring.desc import (
    TOKEN_END,
    TOKENS_MAX,
    InstanceDesc,
    InstanceState,
    Report,
)
from loki_py.ring.encoding import decode_instance, encode
from loki_py.ring.identity import OwnIdentity
from loki_py.ring.kv.abc import (
    KvListing,
    KvStore,
    KvUnavailable,
    LeaseGone,
    RevisionConflict,
)
from loki_py.ring.settings import OwnInstance, RingSettings
from loki_py.ring.tokens import peers_of, take_tokens

VERSION = 1
_log = logger_of("ring")


class _TokenFile(msgspec.Struct):
    version: int
    tokens: list[int]


def read_tokens(path: Path) -> tuple[int, ...]:
    """Return the saved tokens; empty if there is no valid file."""
    try:
        found = decoder_of(_TokenFile).decode(path.read_bytes())
    except FileNotFoundError:
        return ()
    except (OSError, msgspec.DecodeError, UnicodeDecodeError) as error:
        _log.warning("tokens file is not readable", path=str(path), error=str(error))
        return ()
    valid = all(0 <= token < TOKEN_END for token in found.tokens)
    if found.version != VERSION or not valid or len(found.tokens) > TOKENS_MAX:
        _log.warning("tokens file is invalid", path=str(path))
        return ()
    return tuple(sorted(set(found.tokens)))


def write_tokens(path: Path, tokens: Sequence[int]) -> None:
    """Write the tokens; a crash leaves either the old file or the new file.

    Raises: OSError.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    write_durably(path, [msgspec.json.encode(_TokenFile(VERSION, list(tokens)))])


REGISTRATIONS_MAX = 1_000
"""Maximum attempts to take tokens; a retry is needed only if another instance took
tokens at the same time."""

CONFLICT_PAUSE_S_MIN = 0.01
"""The first pause after such a conflict. Without pauses, n instances that start
together would read the ring n * n / 2 times."""


class InstanceSuperseded(Unavailable):
    """Another process registered with our instance id after us."""


class Lifecycler(TaskService):
    """Maintains this process's membership in one ring. Used on one event loop.

    Attributes:
        key, revision: our entry in the store; the revision is 0 while we have none.
        first_revision: the store's revision when we first registered; 0 until then.
    """

    def __init__(
        self,
        kv: KvStore,
        settings: RingSettings,
        own: OwnInstance,
        *,
        clock: Clock,
        tokens_path: Path | None = None,
        identity: OwnIdentity | None = None,
    ) -> None:
        self.settings = settings
        self.first_revision = 0
        self._identity = identity
        self._kv = kv
        self._own = own
        self._clock = clock
        self._tokens_path = tokens_path
        now_ns = clock.now_ns()
        saved = read_tokens(tokens_path) if tokens_path else ()
        self.desc = InstanceDesc(
            own.instance_id,
            own.address,
            InstanceState.PENDING,
            tokens=saved[: own.tokens_count],
            zone=own.zone,
            registered_ns=now_ns,
            started_ns=now_ns,
            heartbeat_ns=now_ns,
        )
        self._wanted = InstanceState.PENDING
        self._report: Report | None = None
        self._lease = 0
        self.revision = 0
        self._must_write = False
        self._trouble = "not registered yet"
        self.key = settings.instance_key(own.instance_id)
        self._wakeup = asyncio.Event()
        self._heartbeat_attempted = asyncio.Event()

    async def start(self) -> None:
        """Register as PENDING, and keep the entry up to date.

        Returns after the first try, even if it fails.
        """
        await super().start()
        await self._heartbeat_attempted.wait()

    @property
    def is_registered(self) -> bool:
        """Whether this process owned its ring entry at the last heartbeat."""
        return bool(self.revision)

    def rely_on(self, process_id: str) -> None:
        """Write the entry only when it changes, because the process has a heartbeat."""
        self.desc = replace(self.desc, process_id=process_id)

    def rewrite(self) -> None:
        """Write the entry at once, even if it has not changed."""
        self._must_write = True
        self._wakeup.set()

    def join(self) -> None:
        """Become JOINING and then ACTIVE, as soon as the store can be written."""
        self._want(InstanceState.ACTIVE)

    def leave(self) -> None:
        """Become LEAVING: no more pushes, reads continue."""
        self._want(InstanceState.LEAVING)

    def publish(self, report: Report) -> None:
        """Add the report to our entry; a change is written at once."""
        if report != self._report:
            self._report = report
            self._wakeup.set()

    def set_disk_id(self, disk_id: str) -> None:
        """Change the disk id in this entry at once, and in our others soon."""
        assert self._identity is not None
        self._identity.disk_id = disk_id
        self._wakeup.set()

    async def stop(self) -> None:
        """End the task and remove our entry from the ring.

        If the store cannot be reached, the entry is deleted when its lease ends.
        """
        await super().stop()
        if not self.revision:
            return
        try:
            await self._kv.delete(self.key)
        except KvUnavailable as error:
            _log.warning("our entry stays until its lease expires", error=str(error))
        self.revision = 0

    async def give_up_tokens(self) -> None:
        """Stop, and delete the tokens file.

        If the tokens were kept, the restarted instance would count as missing until it
        had read its disk.
        """
        await self.stop()
        if self._tokens_path is not None:
            await asyncio.to_thread(self._tokens_path.unlink, missing_ok=True)

    def reason_not_ready(self) -> str | None:
        """Return why other instances do not see us in the ring; None if they do.

        If we were ACTIVE when the store became unreachable, other instances still see
        us in the ring.
        """
        name, state = self.settings.name, self.desc.state
        if self._wanted is InstanceState.LEAVING:
            return f"{name} ring: this instance is leaving"
        if state is not InstanceState.ACTIVE:
            why = f": {self._trouble}" if self._trouble else ""
            return f"{name} ring: this instance is {state.value}{why}"
        if self.first_revision and not self.revision:
            return f"{name} ring: {self._trouble}"
        return None

    async def beat(self) -> None:
        """Update our entry and renew its lease.

        Raises: KvUnavailable, InstanceSuperseded, CorruptData.
        """
        try:
            await self._advance()
        except LeaseGone:
            # The lease ended, or the store lost its data: register again.
            self._lease = 0
            await self._advance()
        self._trouble = ""

    async def _advance(self) -> None:
        if not self._lease:
            self._lease = await self._kv.grant(self.settings.lease_s)
            self._must_write = True
        await self._kv.keep_alive(self._lease)
        if not self.revision:
            await self._register()
        elif self._is_write_due():
            await self._refresh(self.desc.state)
        self._must_write = False
        is_pending = self.desc.state is InstanceState.PENDING
        if is_pending and self._wanted is InstanceState.ACTIVE:
            await self._register(joins=True)
        if self.desc.state is not self._wanted and (
            self.desc.state is InstanceState.JOINING
            or self._wanted is InstanceState.LEAVING
        ):
            await self._refresh(self._wanted)

    def _is_write_due(self) -> bool:
        current = replace(self._current(), heartbeat_ns=self.desc.heartbeat_ns)
        return self._must_write or not current.process_id or current != self.desc

    async def _refresh(self, state: InstanceState) -> None:
        """Write our entry again; register if another process changed it."""
        desc = replace(self._current(), state=state)
        try:
            self.revision = await self._kv.write(
                {self.key: encode(desc)},
                lease=self._lease,
                expected={self.key: self.revision},
            )
        except RevisionConflict:
            await self._register()
        else:
            self._note_state(desc)

    async def _register(self, *, joins: bool = False) -> None:
        """Write our entry if it is missing or was written by another process.

        Raises: InstanceSuperseded.
        """
        if self._identity is not None:
            self.desc = await self._identity.added_to(self.desc)
        for conflicts in range(REGISTRATIONS_MAX):
            listing = await self._kv.read(self.settings.keys_prefix)
            others = self._instances_in(listing)
            found = others.pop(self._own.instance_id, None)
            self._check_not_superseded(found)
            desc = self._desc_among(others, found, joins=joins)
            puts = {self.key: encode(desc)}
            if found is None or found.tokens != desc.tokens:
                puts[self.settings.epoch_key] = desc.instance_id.encode()
            expected = {key: listing.revision_of(key) for key in puts}
            try:
                self.revision = await self._kv.write(
                    puts, lease=self._lease, expected=expected
                )
            except RevisionConflict:
                await asyncio.sleep(backoff_s(conflicts, min_s=CONFLICT_PAUSE_S_MIN))
                continue
            self.first_revision = self.first_revision or self.revision
            await self._save_tokens(desc)
            self._note_state(desc)
            return
        raise KvUnavailable(f"{REGISTRATIONS_MAX} attempts to register conflicted")

    def _current(self) -> InstanceDesc:
        disk_id = self._identity.disk_id if self._identity else ""
        now_ns = self._clock.now_ns()
        return replace(
            self.desc, heartbeat_ns=now_ns, disk_id=disk_id, report=self._report
        )

    def _desc_among(
        self,
        others: Mapping[str, InstanceDesc],
        found: InstanceDesc | None,
        *,
        joins: bool,
    ) -> InstanceDesc:
        """Return our entry, with tokens that no other instance has."""
        desc = self._current()
        if found is not None:
            desc = replace(
                desc,
                registered_ns=found.registered_ns,
                tokens=desc.tokens or found.tokens,
            )
        if joins:
            desc = replace(desc, state=InstanceState.JOINING)
        taken = frozenset(token for other in others.values() for token in other.tokens)
        if desc.state is InstanceState.PENDING:
            return replace(desc, tokens=tuple(sorted(set(desc.tokens) - taken)))
        tokens = take_tokens(
            desc.instance_id,
            count=self._own.tokens_count,
            previous=desc.tokens,
            peers=peers_of(desc, others.values(), zone_aware=self.settings.zone_aware),
            taken=taken,
        )
        return replace(desc, tokens=tokens)

    def _instances_in(self, listing: KvListing) -> dict[str, InstanceDesc]:
        prefix = self.settings.instances_prefix
        return {
            key.removeprefix(prefix): decode_instance(entry.value)
            for key, entry in listing.entries.items()
            if key.startswith(prefix)
        }

    def _check_not_superseded(self, found: InstanceDesc | None) -> None:
        """Raise InstanceSuperseded if a newer process has registered with our id.

        An older process's entry is ignored: it comes from a restored etcd snapshot.
        """
        if (
            found is not None
            and self.first_revision
            and found.started_ns > self.desc.started_ns
        ):
            self.revision = 0
            raise InstanceSuperseded(
                f"instance id {self._own.instance_id} is used by another process, "
                f"at {found.address}"
            )

    async def _save_tokens(self, desc: InstanceDesc) -> None:
        if self._tokens_path is None or desc.state is InstanceState.PENDING:
            return
        try:
            await asyncio.to_thread(write_tokens, self._tokens_path, desc.tokens)
        except OSError as error:
            # The only consequence is that we get different tokens after a restart.
            _log.warning("cannot write the tokens file", error=str(error))

    def _note_state(self, desc: InstanceDesc) -> None:
        if desc.state is not self.desc.state:
            _log.info(
                "instance changes state",
                ring=self.settings.name,
                instance=desc.instance_id,
                state=desc.state.value,
            )
        self.desc = desc

    def _want(self, state: InstanceState) -> None:
        if state is not self._wanted:
            self._wanted = state
            self._wakeup.set()

    async def _run(self) -> None:
        failures = 0
        while True:
            self._wakeup.clear()
            pause_s = self.settings.heartbeat_period_ns / NS_PER_S
            try:
                await self.beat()
                failures = 0
                if self.desc.process_id:
                    pause_s = self.settings.renewal_ns / NS_PER_S
            except LokiError as error:
                failures += 1
                pause_s = min(pause_s, backoff_s(failures))
                self._note_error(str(error))
            finally:
                self._heartbeat_attempted.set()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await self._wakeup.wait()

    def _note_error(self, why: str) -> None:
        if self._trouble in {"", "not registered yet"}:
            _log.warning("ring entry not written", ring=self.settings.name, error=why)
        self._trouble = why
