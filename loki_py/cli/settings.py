"""Read the configuration from a file, the environment and the command line."""

import os
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from loki_py.app.checks.retention_log import log_retention
from loki_py.app.container import with_reachable_ports
from loki_py.app.data_folders import with_data_folders
from loki_py.app.targets import roles_of
from loki_py.base.runtime.logs import LogLevel, configure_logs, logger_of
from loki_py.base.system.file_errors import remedy_for
from loki_py.cli.terminal import read_text
from loki_py.config.expansion import ESCAPE
from loki_py.config.loader import parse_config
from loki_py.config.runtime_files import errors_at
from loki_py.config.schema import Config
from loki_py.errors import ConfigInvalid

type Notes = Sequence[tuple[str, str]]
"""Loki's keys that behave differently here, each with a note on the difference."""

LINES_LISTED_MAX = 10

ESCAPES_KEY = "config.expand-env"
"""Its note is always logged, because escapes may have changed a password."""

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
        like_loki: whether the command line is Loki's, without `serve`.

    Raises: ConfigInvalid.
    """
    try:
        text = "" if file is None else read_text(file)
    except OSError as error:
        raise ConfigInvalid(f"{file}: {error.strerror}{remedy_for(error)}") from None
    given = [(key, str(v)) for key, v in shortcuts.items() if v not in {"", None}]
    given += [each.partition("=")[::2] for each in switches]
    escapes = _describe_escapes(text) if expand_env else ""
    notes = [(ESCAPES_KEY, escapes)] if escapes else []

    def note(key: str, instead: str) -> None:
        notes.append((key, instead))

    try:
        config = parse_config(
            text,
            switches=given,
            assignments=assignments,
            environment=os.environ if expand_env else None,
            like_loki=like_loki,
            note=note,
        )
        if expand_env and config.limits.retention_stream:
            _check_selectors(config)
            config = config.as_reread()
    except ConfigInvalid as error:
        if not escapes:
            raise
        raise ConfigInvalid(f"{error}; with --config.expand-env, {escapes}") from None
    config = with_data_folders(with_reachable_ports(config), note)
    return config, [*notes, *_surprises(config, file)]


def _surprises(config: Config, file: Path | None) -> Iterator[tuple[str, str]]:
    """Yield notes on defaults that an operator of Loki would not expect."""
    if config.is_lokis and file is None:
        yield "config.file", "there is none, so only flags and defaults apply"


def _describe_escapes(text: str) -> str:
    """Say which lines of a file have escapes; empty if none has."""
    numbered = enumerate(text.splitlines(), start=1)
    lines = [str(number) for number, line in numbered if ESCAPE.search(line)]
    if not lines:
        return ""
    listed = ", ".join(lines[:LINES_LISTED_MAX])
    return (
        f"$$, two backslashes, and a backslash with a slash (line {listed}) "
        "are one character each, as in Loki"
    )


def _check_selectors(config: Config) -> None:
    from loki_py.app.checks.limit_checks import check_selectors  # noqa: PLC0415  loads LogQL

    with errors_at("limits_config."):
        check_selectors(config.limits)


def start_logs(config: Config, notes: Notes) -> LogLevel:
    level = configure_logs(config.server.log_level, log_format=config.server.log_format)
    for key, instead in notes:
        _log.warning(
            "note on a setting",
            key=key,
            instead=instead,
            at_any_level=key == ESCAPES_KEY,
        )
    return level


def verify(config: Config) -> None:
    """Check the settings as far as possible without opening files or ports."""
    from loki_py.api.auth.rights import grant_of  # noqa: PLC0415  loads LogQL

    roles_of(config)
    _check_selectors(config)
    for each in config.security.all_rights:
        grant_of(each)
    log_retention(config, {})
    _log.info("configuration is valid")
