"""The public keys of an identity provider, and the file that they can come from."""

import contextlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from loki_py.base.encoding.text import text_of
from loki_py.base.runtime.reloading import Contents, read_settled
from loki_py.base.system.file_errors import explained
from loki_py.errors import ConfigInvalid

ALGORITHMS = (
    *("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"),
    *("ES256", "ES384", "ES512", "EdDSA"),
)
"""The accepted JWT algorithms. All are asymmetric, so the public keys that we verify
tokens with cannot be used to forge tokens."""

_RSA_ALGORITHMS = frozenset(each for each in ALGORITHMS if each[:2] in {"RS", "PS"})
"""The algorithms allowed for an RSA key without `alg`; other key types imply theirs."""


@dataclass(frozen=True, slots=True)
class Key:
    """One of the provider's public keys; `key_id` is "" if it has no id."""

    key_id: str
    algorithms: frozenset[str]
    public: Any


@dataclass(slots=True)
class KeyFile:
    """A JWK set in a file.

    Attributes:
        keys: empty until `load` is called; replaced only if the file has changed.
        contents, document: the file's bytes and JSON, when it was last valid.
    """

    path: str
    keys: Sequence[Key] = ()
    document: object = None
    contents: Contents = ()

    def load(self) -> None:
        """Read the file. Blocking.

        Raises: ConfigInvalid, in which case the previous keys stay in use.
        """
        try:
            contents = read_settled([Path(self.path)], self.contents)
            if contents != self.contents:
                self.use(contents)
        except (OSError, ValueError) as error:
            raise ConfigInvalid(f"{self.path}: {explained(error)}") from None

    def use(self, contents: Contents) -> None:
        document = json.loads(text_of(contents[0]))
        self.keys, self.document, self.contents = keys_of(document), document, contents


def keys_for(header: Mapping[str, Any], keys: Sequence[Key]) -> Sequence[Key]:
    """Return the keys that may have signed a token with this header.

    If the header has a key id, these are the keys with that id or, failing that,
    the keys without an id. Otherwise all keys are candidates.
    """
    key_id = header.get("kid")
    named = [key for key in keys if key_id in {None, key.key_id}]
    found = named or [key for key in keys if not key.key_id]
    return [key for key in found if str(header.get("alg")) in key.algorithms]


def keys_of(document: object) -> Sequence[Key]:
    """Return the keys of a JWK set that can verify signatures.

    `kid`, `alg`, `use` and `key_ops` may be missing, and keys of unknown kinds are
    ignored, as RFC 7517 says.

    Raises: ValueError if there is no such key.
    """
    import jwt  # noqa: PLC0415  # slow to import, and needed only for JWTs

    given = document.get("keys") if isinstance(document, dict) else None
    if not isinstance(given, list):
        raise ValueError("not a JSON object with a list of keys")  # noqa: TRY004
    found = []
    for each in given:
        if not isinstance(each, dict) or each.get("use", "sig") != "sig":
            continue
        if "verify" not in each.get("key_ops", ["verify"]):
            continue
        with contextlib.suppress(jwt.PyJWTError):
            key = jwt.PyJWK(each)
            is_any_rsa = key.key_type == "RSA" and not each.get("alg")
            candidates = (
                _RSA_ALGORITHMS if is_any_rsa else frozenset({key.algorithm_name})
            )
            if algorithms := candidates.intersection(ALGORITHMS):
                found.append(Key(key.key_id or "", algorithms, key.key))
    if not found:
        raise ValueError(f"none of its {len(given)} keys can verify signatures")
    return found
