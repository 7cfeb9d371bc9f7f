"""Let members compare their tokens, roles and keys, without revealing them.

A plain digest in etcd would let its readers test guesses of a weak secret. So digests
are published as HMACs, under a random key that only the object store has. It is the
name of an empty object (docs/formats/ring.md):

    @store/keys/<64 hex digits>

Owns one task.
"""

import asyncio
import hmac
import json
import secrets
from collections.abc import Mapping
from dataclasses import dataclass
from hashlib import sha256

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import TaskService, in_own_thread
from loki_py.errors import LokiError
from loki_py.storage.abc import ObjectStore
from loki_py.storage.identity import FOLDER

KEYS_PREFIX = f"{FOLDER}/keys/"
KEY_BYTES, PUBLISHED_BYTES = 32, 8

RETRY_S = 20.0
"""How often the key is looked up while there is none, or while members differ."""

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


@dataclass
class SecurityProof(TaskService):
    """Keeps the cluster's key. Used on one event loop.

    Attributes:
        digests: what members must agree on, by setting; empty while security is off.
        may_write: whether this process creates the key if the store has none.
        is_disputed: whether members differ. They may have created two keys at once.
    """

    store: ObjectStore
    digests: Mapping[str, bytes]
    may_write: bool
    is_disputed: bool = False
    _key: bytes = b""

    def published(self) -> dict[str, str]:
        """Return the value of `Report.security`; empty until the key is known."""
        return {
            name: hmac.digest(self._key, digest, "sha256")[:PUBLISHED_BYTES].hex()
            for name, digest in self.digests.items()
            if self._key
        }

    def read_key(self) -> None:
        """Use the first of the store's keys. Blocking. Raises: Unavailable."""
        found = [*self.store.list(KEYS_PREFIX)]
        if not found and self.may_write:
            found = [KEYS_PREFIX + secrets.token_hex(KEY_BYTES)]
            self.store.put(found[0], b"")
        if found:
            self._key = min(found).encode()

    async def _run(self) -> None:
        while True:
            if self.is_disputed or not self._key:
                try:
                    await in_own_thread(self.read_key, name="security-key")
                except LokiError as error:  # its message may have the key
                    reason = type(error).__name__
                    _log.warning(
                        "no key to compare tokens", folder=KEYS_PREFIX, error=reason
                    )
            await asyncio.sleep(RETRY_S)
