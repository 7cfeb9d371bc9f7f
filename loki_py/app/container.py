"""The defaults and warnings of a process in the container image. Blocking.

They are not the image's arguments, because a user's arguments replace those.
"""

from pathlib import Path

from loki_py.backup import command as backups
from loki_py.backup.staging import IN_THE_WAL
from loki_py.base.runtime.logs import logger_of
from loki_py.base.system.image import image_folders
from loki_py.config.schema import CommonConfig, Config
from loki_py.datadir.containers import (
    closed_among,
    directory_among,
    folders_at_risk,
    stores_in,
)
from loki_py.errors import ConfigInvalid

EVERY_ADDRESS = "0.0.0.0"  # noqa: S104  # a published port does not reach loopback

_log = logger_of("server")


def default_directory(config: Config) -> str:
    """Return the data directory for settings that name none. Raises: ConfigInvalid."""
    default = CommonConfig().path_prefix
    if not (folders := image_folders()):
        return default
    for folder in folders:
        _check_wal_is_named(folder, config)
        _check_wal_is_named(folder / "wal", config)
    folders.append(Path(default).absolute())  # the container may set its own workdir
    return str(directory_among(folders, config))


def _check_wal_is_named(wal: Path, config: Config) -> None:
    """Refuse to ignore a store that `data_folders` has put on the volume of its WAL."""
    data = wal / IN_THE_WAL
    named = config.ingester.wal.directory
    is_named = bool(named) and Path(named).resolve() == wal.resolve()
    if stores_in([data]) and not (is_named or (data / backups.MARK).exists()):
        raise ConfigInvalid(
            f"{data} has a store's data; set ingester.wal.dir to {wal} again, or "
            "choose another store with --data-dir"
        )


def with_reachable_ports(config: Config) -> Config:
    """In the image, listen on every address by default; gRPC's default is HTTP's."""
    if not image_folders():
        return config
    given = config.server.model_fields_set
    has_address = "http_listen_address" in given
    address = config.server.http_listen_address if has_address else EVERY_ADDRESS
    unset = {"http_listen_address", "grpc_listen_address"} - given
    server = config.server.model_copy(update=dict.fromkeys(unset, address))
    return config.model_copy(update={"server": server})


def log_folders(config: Config) -> None:
    """In the image, name the data directory, and warn of data that could seem lost."""
    if not (folders := image_folders()):
        return
    data = Path(config.common.path_prefix).absolute()
    _log.info("data directory", folder=str(data))
    for other in stores_in(folders):
        if not other.samefile(data):
            _log.warning(
                "another folder has a store's data, which is not read",
                folder=str(other),
                data_directory=str(data),
            )
    for other in closed_among(folders):
        _log.warning("a folder that may have data cannot be read", folder=str(other))
    for folder, risk in folders_at_risk(config):
        _log.warning(
            "data may be lost with this container",
            folder=str(folder),
            reason=risk,
            advice="mount a named volume or a folder of the host there",
            at_any_level=True,
        )
