"""Change the holder keys and repair markers of a ring, each time in one transaction.

A change is computed from freshly read keys, and is written only if the keys that it
touches are unchanged. Every new marker also writes one shared key, the epoch key. So if
two disks are lost at once, the second change conflicts, and its retry takes the first
marker into account. A holder that changes its name writes that key too, so that no new
marker waits for its former name.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from functools import partial

from loki_py.base.runtime.clock import Clock, new_ulid
from loki_py.base.runtime.logs import logger_of
from loki_py.errors import ValidationFailed
from loki_py.holders import repairs
from loki_py.holders.desc import (
    Holder,
    Holding,
    Key,
    Keys,
    RepairMarker,
    holders_in,
    markers_in,
)
from loki_py.holders.encoding import decode_key, encode_key
from loki_py.ring.desc import InstanceDesc
from loki_py.ring.encoding import decode_instance
from loki_py.ring.kv.abc import KvListing, KvStore, KvUnavailable, RevisionConflict
from loki_py.ring.lifecycler import InstanceSuperseded
from loki_py.ring.settings import RingSettings

ATTEMPTS_MAX = 1_000
"""Maximum attempts per change; an attempt is retried only after a write conflict."""

type Changes = Mapping[str, Key | None]
"""The new value of each changed key, by name; None deletes the key."""

type Decide = Callable[[Holder | None], tuple[Holder, str | None]]
"""A callback that receives the holder key that ours will replace, if any. It
returns our new key and, if the stored key's entries are lost, the repair's cause."""

_log = logger_of("ring")


class HolderKeys:
    """Writes holder keys. All methods may raise KvUnavailable and CorruptData."""

    def __init__(self, kv: KvStore, settings: RingSettings, clock: Clock) -> None:
        self._kv = kv
        self._ring = settings
        self._holders = settings.of_holders
        self._clock = clock

    async def read(self) -> Keys:
        return keys_in(await self._kv.read(self._holders.keys_prefix), self._holders)

    async def register(
        self, own: InstanceDesc, decide: Decide, *, former_name: str = ""
    ) -> Holder:
        """Write and return this process's holder key; `own` is its ring entry.

        Args:
            former_name: another name that our disk had; our key replaces that one.

        Raises: InstanceSuperseded if another process has the ring entry.
        """
        name = own.instance_id

        def changes_of(keys: Keys) -> Changes:
            holders = holders_in(keys)
            is_renamed = (
                former_name in holders and holders[former_name].disk_id == own.disk_id
            )
            source = former_name if is_renamed else name
            key, cause = decide(holders.get(source))
            markers = self._marker(holders[source], cause, keys) if cause else {}
            if not is_renamed:
                return {name: key, **markers}
            if name in holders:
                markers |= self._marker(
                    holders[name], repairs.NEW_DISK, {**keys, **markers}
                )
            markers = {
                n: repairs.renamed(each, old=source, new=name)
                for n, each in (markers_in(keys) | markers).items()
            }
            return {source: None, name: key, **markers}

        if former_name:
            await self._delete_entry(former_name, disk_id=own.disk_id)
        written = (await self._change(changes_of, owner=own))[name]
        assert isinstance(written, Holder)
        return written

    async def restore(self, remembered: Keys) -> None:
        """Write back the keys that the store has lost, as a disk remembers them.

        A holder that has registered with another disk meanwhile gets a repair marker.
        """

        def changes_of(name: str, keys: Keys, *, marks: bool) -> Changes:
            key = remembered[name]
            if isinstance(key, RepairMarker) or not key.disk_id:
                return {} if name in keys else {name: key}
            # Earlier releases let copies of a disk share its id; each needs its key.
            copies = _names_of(key.disk_id, remembered) - {name}
            if _names_of(key.disk_id, keys) - copies:
                return {}
            if name not in keys:
                return {name: key}
            return self._marker(key, repairs.NEW_DISK, keys) if marks else {}

        # Holders come first, because markers wait only for those that have a key. Each
        # key has its own transaction, because etcd limits their size.
        holders = sorted(holders_in(remembered))
        for name in holders:
            await self._change(partial(changes_of, name, marks=False))
        for name in (*sorted(remembered.keys() - holders), *holders):
            await self._change(partial(changes_of, name, marks=True))

    async def release(self, own: InstanceDesc) -> None:
        """Delete this process's key, once all its entries are also stored elsewhere."""

        def changes_of(keys: Keys) -> Changes:
            key = keys.get(own.instance_id)
            if key and key.started_ns == own.started_ns:
                return {own.instance_id: None}
            return {}

        await self._change(changes_of)

    async def forget(self, instance_id: str) -> None:
        """Declare the data of an instance lost, and begin the repair."""

        def changes_of(keys: Keys) -> Changes:
            if (holder := holders_in(keys).get(instance_id)) is None:
                return {}
            marker = self._marker(holder, repairs.FORGOTTEN, keys)
            return {instance_id: None, **marker}

        await self._change(changes_of)

    async def note_damage(self, own: InstanceDesc) -> None:
        """Begin the repair for entries that this process has lost; its key stays."""

        def changes_of(keys: Keys) -> Changes:
            key = holders_in(keys).get(own.instance_id)
            if key is None or key.holding is None:
                raise KvUnavailable(f"{own.instance_id} has no holder key yet")
            # Without a start time no claims apply; ours lack what we have lost.
            entry = replace(key.entry, started_ns=0)
            lost = Holder(entry, Holding(key.holding.placement))
            return self._marker(lost, repairs.DAMAGED, keys)

        await self._change(changes_of)

    async def sign(self, markers: Collection[str], signers: Collection[str]) -> None:
        """Record that `signers` have flushed; delete markers of finished repairs."""

        def changes_of(keys: Keys) -> Changes:
            new = {
                name: repairs.signed(each, signers, keys)
                for name, each in markers_in(keys).items()
                if name in markers
            }
            return {name: each for name, each in new.items() if each != keys[name]}

        for name, marker in (await self._change(changes_of)).items():
            if not (isinstance(marker, RepairMarker) and marker.repair.waiting):
                _log.info("repair ended", marker=name)

    async def accept(self, name: str) -> None:
        """Accept a possible loss; a running repair continues.

        Raises: ValidationFailed if there is no such loss.
        """

        def changes_of(keys: Keys) -> Changes:
            if (marker := repairs.losses_in(keys).get(name)) is None:
                raise ValidationFailed(f"no possible loss {name!r} in the ring")
            return {name: repairs.signed(repairs.accepted(marker), (), keys)}

        await self._change(changes_of)
        _log.warning("possible loss accepted", marker=name)

    def _marker(self, lost: Holder, cause: str, keys: Keys) -> dict[str, RepairMarker]:
        now_ns = self._clock.now_ns()
        placement = self._ring.placement
        marker = repairs.marker_of(lost, cause, keys, placement, now_ns=now_ns)
        return {f"{lost.instance_id}~{new_ulid(now_ns)}": marker}

    async def _delete_entry(self, name: str, *, disk_id: str) -> None:
        """Delete the ring entry that a killed process with this disk has left."""
        key = self._ring.instance_key(name)
        entry = (await self._kv.read(key)).entries.get(key)
        if entry and decode_instance(entry.value).disk_id == disk_id:
            await self._kv.write({key: None}, expected={key: entry.revision})

    async def _change(
        self,
        changes_of: Callable[[Keys], Changes],
        *,
        owner: InstanceDesc | None = None,
    ) -> Changes:
        """Write the changes from `changes_of`, if `owner` still has its ring entry."""
        prefix = self._holders.instances_prefix
        for _ in range(ATTEMPTS_MAX):
            expected = await self._entry_of(owner) if owner else {}
            listing = await self._kv.read(self._holders.keys_prefix)
            keys = keys_in(listing, self._holders)
            changes = changes_of(keys)
            puts = {
                prefix + name: encode_key(each) if each else None
                for name, each in changes.items()
            }
            new = {
                n: m
                for n, m in changes.items()
                if isinstance(m, RepairMarker) and n not in keys
            }
            is_renaming = owner is not None and None in changes.values()
            if new or is_renaming:
                puts[self._holders.epoch_key] = min(new or changes).encode()
            expected |= {key: listing.revision_of(key) for key in puts}
            try:
                if puts:
                    await self._kv.write(puts, expected=expected)
            except RevisionConflict:
                continue
            for name, marker in new.items():
                _log_marker(name, marker)
            return changes
        raise KvUnavailable(f"{ATTEMPTS_MAX} attempts to change a holder conflicted")

    async def _entry_of(self, owner: InstanceDesc) -> dict[str, int]:
        """Return `{key: revision}` for the owner's ring entry."""
        key = self._ring.instance_key(owner.instance_id)
        entry = (await self._kv.read(key)).entries.get(key)
        if entry is None:
            raise KvUnavailable(f"{owner.instance_id} has not registered again yet")
        if decode_instance(entry.value).started_ns != owner.started_ns:
            raise InstanceSuperseded(
                f"the ring entry of {owner.instance_id} is not that of this process"
            )
        return {key: entry.revision}


def keys_in(listing: KvListing, holders: RingSettings) -> Keys:
    """Return the holders and markers in a listing. Raises: CorruptData."""
    prefix = holders.instances_prefix
    return {
        key.removeprefix(prefix): decode_key(entry.value)
        for key, entry in listing.entries.items()
        if key.startswith(prefix)
    }


def _names_of(disk_id: str, keys: Keys) -> set[str]:
    return {name for name, each in keys.items() if each.disk_id == disk_id}


def _log_marker(name: str, marker: RepairMarker) -> None:
    _log.warning("repair began", marker=name, reason=repairs.event_of(marker))
    if marker.repair.lost_with:
        _log.error(
            "possible loss", marker=name, reason=repairs.loss_of(name, marker).message
        )
