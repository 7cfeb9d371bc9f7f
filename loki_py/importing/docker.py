"""Read the name of a container from the settings beside its Docker log. Blocking."""

import re
from contextlib import suppress
from pathlib import Path, PurePath

import msgspec

from loki_py.base.encoding.typed_json import decoder_of

SETTINGS_BYTES_MAX = 4 << 20

_SETTINGS = "config.v2.json"
_LOG = re.compile(r"[0-9a-f]{64}-json\.log(?:\.[0-9]+)?(?:\.gz)?")


class _Settings(msgspec.Struct, rename="pascal"):
    name: str


def container_name_of(log: Path) -> str:
    """Return the container's name; "" if the file is not Docker's, or none is found."""
    with suppress(OSError, RuntimeError, msgspec.DecodeError, UnicodeDecodeError):
        real = log.resolve()
        settings = real.with_name(_SETTINGS)
        if _LOG.fullmatch(real.name) and settings.is_file():
            with settings.open("rb") as file:
                data = file.read(SETTINGS_BYTES_MAX)
            return decoder_of(_Settings).decode(data).name.removeprefix("/")
    return ""


def is_setting(path: PurePath) -> bool:
    """Return whether a file holds a container's settings, which may include secrets."""
    is_container = bool(re.fullmatch("[0-9a-f]{64}", path.parent.name))
    return path.name == _SETTINGS or (is_container and not _LOG.fullmatch(path.name))
