"""Let members prove that they belong, and compare their tokens without revealing them.

Both use a random key that only the object store has. It is the name of an empty object
(docs/formats/ring.md):

    @store/keys/<64 hex digits>

Each call between members carries an HMAC of the callee's identity. Digests of tokens
are published as HMACs, because a plain digest would let etcd's readers test guesses.

Owns one task.
"""

import asyncio
import hmac
import json
import secrets
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache
from hashlib import sha256
from pathlib import Path

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import TaskService, in_own_thread
from loki_py.base.system.durable_files import write_durably
from loki_py.cluster.protocols import member_proof_of
from loki_py.errors import LokiError
from loki_py.storage.abc import ObjectStore
from loki_py.storage.identity import FOLDER

KEYS_PREFIX = f"{FOLDER}/keys/"
KEY_BYTES, PUBLISHED_BYTES = 32, 8

RETRY_S = 20.0
"""How often the keys are listed while members differ."""

PAUSE_S = 1.0
"""The shortest time between two listings, however many calls have a wrong proof."""

START_S_MAX = 5.0
"""How long the start of the process waits for the first listing."""

_log = logger_of("security")


def digest_of(value: object) -> bytes:
    """Return a digest of plain data, in which the order of items does not matter."""
    if isinstance(value, Mapping):
        items = [digest_of(key) + digest_of(each) for key, each in value.items()]
    elif isinstance(value, list | tuple):
        items = [*map(digest_of, value)]
    else:
        items = [json.dumps(value).encode()]
    return sha256(b"".join(sorted(items))).digest()


@lru_cache(maxsize=16)
def _expected(keys: tuple[bytes, ...], identity: str) -> tuple[bytes, ...]:
    return tuple(member_proof_of(key, identity).encode() for key in keys)


@dataclass
class SecurityProof(TaskService):
    """Keeps the cluster's key. Used on one event loop.

    Attributes:
        digests: what members must agree on, by setting; empty while security is off.
        may_write: whether this process creates the key if the store has none.
        copy: a file with the key, for a start while the bucket is away.
        is_disputed: whether members differ. They may have created two keys at once.
    """

    store: ObjectStore
    digests: Mapping[str, bytes]
    may_write: bool
    copy: Path | None = None
    is_disputed: bool = False
    _keys: tuple[bytes, ...] = ()
    _has_listed: bool = False
    _tried: asyncio.Event = field(default_factory=asyncio.Event)
    _doubted: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def key(self) -> bytes:
        """The key that we use; empty until it is known."""
        return self._keys[0] if self._keys else b""

    def reason_not_ready(self) -> str | None:
        if self._keys:
            return None
        return f"the members' key has not been read from {KEYS_PREFIX} in the store"

    def published(self) -> dict[str, str]:
        """Return the value of `Report.security`; empty until the key is known."""
        return {
            name: hmac.digest(self.key, digest, "sha256")[:PUBLISHED_BYTES].hex()
            for name, digest in self.digests.items()
            if self.key
        }

    def is_valid(self, proof: str, identity: str) -> bool:
        """Return whether a call to us has a proof by any of the store's keys."""
        for expected in _expected(self._keys, identity):
            if hmac.compare_digest(expected, proof.encode()):
                return True
        if proof:  # the caller may know a key that we have not seen
            self._doubted.set()
        return False

    def read_key(self) -> None:
        """Read the store's keys. Blocking. Raises: Unavailable."""
        found = sorted(self.store.list(KEYS_PREFIX))
        if not found and self.may_write:
            new = KEYS_PREFIX + secrets.token_hex(KEY_BYTES)
            self.store.put(new, b"")
            found = sorted({new, *self.store.list(KEYS_PREFIX)})
        if not found:
            return
        before = self.key
        self._keys, self._has_listed = tuple(each.encode() for each in found), True
        if self.copy is not None and self.key != before:
            with suppress(OSError):  # a process without an ingester may have no folder
                write_durably(self.copy, [self.key])

    async def start(self) -> None:
        if self.copy is not None:
            with suppress(OSError):
                self._keys = (*(await asyncio.to_thread(self.copy.read_bytes)).split(),)
        await super().start()
        with suppress(TimeoutError):
            async with asyncio.timeout(START_S_MAX):
                await self._tried.wait()

    async def _run(self) -> None:
        has_failed = False
        while True:
            if self.is_disputed or self._doubted.is_set() or not self._has_listed:
                self._doubted.clear()
                try:
                    await in_own_thread(self.read_key, name="security-key")
                    has_failed = False
                except LokiError as error:  # its message may have the key
                    if not has_failed:
                        reason = type(error).__name__
                        _log.warning("no key read", folder=KEYS_PREFIX, error=reason)
                    has_failed = True
            self._tried.set()
            await asyncio.sleep(PAUSE_S)
            with suppress(TimeoutError):
                async with asyncio.timeout(RETRY_S if self._keys else 0):
                    await self._doubted.wait()
