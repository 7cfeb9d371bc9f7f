"""Read the configuration from a file, the environment and the command line."""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TypeAlias

from loki_py.app.retention_log import log_retention
from loki_py.app.targets import roles_of
from loki_py.base.runtime.logs import LogLevel, configure_logs, logger_of
from loki_py.cli.terminal import read_text
from loki_py.config.loader import parse_config
from loki_py.config.schema import Config
from loki_py.errors import ConfigInvalid

Notes: TypeAlias = Sequence[tuple[str, str]]
"""Loki's keys that behave differently here, each with a note on the difference."""

LOKIS_DEFAULTS: Mapping[str, str] = {
    "auth_enabled": "true",
    "compactor.retention_enabled": "false",
    "server.http_listen_address": "0.0.0.0",  # noqa: S104  # as Loki does
    "server.grpc_listen_address": "0.0.0.0",  # noqa: S104
}
"""Loki's defaults for access and retention; used when started with Loki's flags."""

_log = logger_of("settings")


def read_config(
    file: Path | None,
    shortcuts: Mapping[str, object],
    switches: Sequence[str],
    assignments: Sequence[str],
    *,
    expand_env: bool = False,
    like_loki: bool = False,
) -> tuple[Config, Notes]:
    """Return the settings of a file and the command line, and notes to log.

    Args:
        shortcuts: maps config keys to the values of options such as `--data-dir`; ""
            or None means that the option was not given.
        switches: `key=value` pairs whose values are plain strings.
        assignments: `key=value` pairs whose values are YAML.
        like_loki: use `LOKIS_DEFAULTS` for keys that are not set.

    Raises: ConfigInvalid.
    """
    try:
        text = "" if file is None else read_text(file)
    except OSError as error:
        raise ConfigInvalid(f"{file}: {error.strerror}") from None
    given = [(key, str(v)) for key, v in shortcuts.items() if v not in {"", None}]
    notes: list[tuple[str, str]] = []
    config = parse_config(
        text,
        switches=given + [each.partition("=")[::2] for each in switches],
        assignments=assignments,
        environment=os.environ if expand_env else None,
        defaults=LOKIS_DEFAULTS if like_loki else {},
        note=lambda key, instead: notes.append((key, instead)),
    )
    return config, notes


def start_logs(config: Config, notes: Notes) -> LogLevel:
    level = configure_logs(config.server.log_level, log_format=config.server.log_format)
    for key, instead in notes:
        _log.warning("note on a setting", key=key, instead=instead)
    return level


def verify(config: Config) -> None:
    """Check the settings as far as possible without opening files or ports."""
    from loki_py.api.auth.rights import grant_of  # noqa: PLC0415  loads LogQL
    from loki_py.deletion.retention import check_retention  # noqa: PLC0415  loads LogQL

    roles_of(config)
    check_retention(config.limits)
    for each in config.security.all_rights:
        grant_of(each)
    log_retention(config, {})
    _log.info("configuration is valid")
