"""Translate Loki's command line into the options of `serve`.

Loki's switches (command-line flags) start with one or two dashes and name configuration
keys, and Loki has no subcommand. With this translation, the arguments that start Loki
also start this store:
`loki-py -config.file=loki.yaml`.
"""

import difflib
import json
import re
from collections.abc import Sequence
from pathlib import Path

from loki_py.config.loki_keys import Switch, switches
from loki_py.errors import ConfigInvalid

SERVE, VERSION, HEALTH, LIKE_LOKI = "serve", "version", "health", "--like-loki"

OWN = {"config", "data-dir", "grpc-port", "help", "http-port", "set", "tenants"}
"""Options of `serve` that are never looked up among Loki's switches."""

FILES = "config.yaml,config/config.yaml"
"""Where Loki looks for its configuration if no switch names a file."""

_OPTIONS = {
    "config.file": Switch("--config", is_boolean=False, is_list=False),
    "target": Switch("--target", is_boolean=False, is_list=False),
    **{
        name: Switch(option, is_boolean=True, is_list=False)
        for name, option in (
            ("config.expand-env", "--config.expand-env"),
            ("list-targets", "--list-targets"),
            ("log-config-reverse-order", "--print-config-stderr"),
            ("print-config-stderr", "--print-config-stderr"),
            ("verify-config", "--verify-config"),
        )
    },
}
"""Loki's switches that are not config keys; each `key` is our equivalent option."""

_SWITCH = re.compile(r"--?([A-Za-z][\w.-]*)(?:=(.*))?", re.DOTALL)
_BOOLEANS = {
    **dict.fromkeys(("1", "t", "T", "true", "TRUE", "True"), "true"),
    **dict.fromkeys(("0", "f", "F", "false", "FALSE", "False"), "false"),
}


def translated_arguments(arguments: Sequence[str]) -> list[str]:
    """Return the arguments, with any of Loki's switches translated to our options.

    Raises: ConfigInvalid if a switch's value is missing or invalid.
    """
    command = arguments[0] if arguments and arguments[0][:1] != "-" else ""
    if command not in {"", SERVE}:
        return [*arguments]
    rest = arguments[1:] if command else arguments
    names = {_parts_of(each)[0] for each in rest}
    if VERSION in names:
        return [VERSION]
    if HEALTH in names:
        return [HEALTH, *_health_options(rest)]
    if command:
        return [SERVE, *_options_of(rest)]
    if not any(name in _OPTIONS or ("." in name and _find(name)) for name in names):
        return [*arguments]
    options = _options_of(rest)
    if "--config" not in options and (file := _first_of(FILES)):
        options += ["--config", file]
    return [SERVE, LIKE_LOKI, *options]


def _health_options(arguments: Sequence[str]) -> list[str]:
    """Return the option for `-health.url`; as in Loki, other switches are ignored."""
    for at, (name, text) in enumerate(map(_parts_of, arguments)):
        if name == "health.url":
            return ["--url", *([text] if text else arguments[at + 1 : at + 2])]
    return []


def _options_of(arguments: Sequence[str]) -> list[str]:
    """Return the arguments with Loki's switches replaced by our options."""
    rest = list(arguments)
    options: list[str] = []
    lists: dict[str, list[str]] = {}
    while rest:
        argument = rest.pop(0)
        name, text = _parts_of(argument)
        is_own = name in OWN and argument[:2] == "--"
        switch = None if is_own or not name else _find(name)
        if switch is None:
            _check_spelling(name, argument)
            options.append(argument)
            continue
        if text is None and not switch.is_boolean and not rest:
            raise ConfigInvalid(f"-{name} has no value")
        if text is None:
            text = "true" if switch.is_boolean else rest.pop(0)
        if switch.is_list:
            lists.setdefault(switch.key, []).extend(text.split(","))
        else:
            options += _option_of(name, switch, text)
    for key, values in lists.items():
        options += ["--set", f"{key}={json.dumps(values)}"]
    return options


def _option_of(name: str, switch: Switch, text: str) -> list[str]:
    if switch.is_boolean:
        if text not in _BOOLEANS:
            raise ConfigInvalid(f"-{name} is neither true nor false")
        text = _BOOLEANS[text]
    if switch.key[:2] != "--":
        return ["--switch", f"{switch.key}={text}"]
    if switch.is_boolean:
        return [switch.key] if text == "true" else []
    return [switch.key, (_first_of(text) or text) if name == "config.file" else text]


def _parts_of(argument: str) -> tuple[str, str | None]:
    """Return name and value of a switch; the name is "" for any other argument."""
    found = _SWITCH.fullmatch(argument)
    return (found[1], found[2]) if found else ("", None)


def _find(name: str) -> Switch | None:
    return _OPTIONS.get(name) or switches().get(name)


def _first_of(files: str) -> str | None:
    """Return the first file that exists, from a comma-separated list."""
    names = map(str.strip, files.split(","))
    return next((name for name in names if Path(name).is_file()), None)


def _check_spelling(name: str, argument: str) -> None:
    """Refuse a misspelt Loki switch, which Typer would read as an option like `-c`."""
    section = name.partition(".")[0]
    known = [*_OPTIONS, *switches()] if "." in name and argument[1] != "-" else []
    if any(each.startswith(f"{section}.") for each in known):
        near = difflib.get_close_matches(name, known, n=1)
        hint = f"; the nearest known switch is -{near[0]}" if near else ""
        raise ConfigInvalid(f"unknown switch -{name}{hint}")
