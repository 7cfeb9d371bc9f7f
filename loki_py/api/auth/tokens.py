"""Static access tokens, from the settings and from a file."""

from collections.abc import Iterable, Mapping
from pathlib import Path

from loki_py.api.auth.rights import Principal, grant_of
from loki_py.base.encoding.text import text_of
from loki_py.base.runtime.reloading import Contents, read_settled
from loki_py.base.system.file_errors import explained
from loki_py.config.security_schema import (
    TokenConfig,
    check_unique_tokens,
    parse_tokens,
)
from loki_py.errors import ConfigInvalid


class TokenRegistry:
    """The tokens that the server is configured with, keyed by their secrets' hashes.

    Args:
        fixed: the tokens in the settings.
        path: a file with more tokens, "" if there is none; `load` reads it.

    Attributes:
        tokens: all that are valid now.
        contents: those of the file, when it was last valid.
    """

    def __init__(self, fixed: Iterable[TokenConfig], path: str = "") -> None:
        self.tokens = self._fixed = tuple(fixed)
        self._path = path
        self.contents: Contents = ()
        self._principals = principals_of(self._fixed)

    def find(self, digest: bytes) -> Principal | None:
        """Return the owner of the secret with this SHA-256."""
        return self._principals.get(digest)

    def load(self) -> None:
        """Read the file; tokens that are no longer in it are refused. Blocking.

        Raises: ConfigInvalid, in which case the previous tokens stay in use.
        """
        try:
            contents = read_settled([Path(self._path)], self.contents)
            if contents != self.contents:
                self.use(contents)
        except (OSError, ValueError, ConfigInvalid) as error:
            raise ConfigInvalid(f"{self._path}: {explained(error)}") from None

    def use(self, contents: Contents) -> None:
        tokens = self._fixed + parse_tokens(text_of(contents[0]))
        check_unique_tokens(tokens)
        self._principals, self.contents = principals_of(tokens), contents
        self.tokens = tokens


def principals_of(tokens: Iterable[TokenConfig]) -> Mapping[bytes, Principal]:
    """Return a map from the SHA-256 of each token's secret to the token's owner.

    Raises: ConfigInvalid.
    """
    return {
        bytes.fromhex(token.sha256): Principal(token.name, [grant_of(token)])
        for token in tokens
    }
