"""Options that several commands share, under logcli's names.

An argument of a command is one option, or a dataclass whose fields are options.
`expanded` flattens these dataclasses into the plain options that Typer understands.
"""

import inspect
import os
import re
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, fields, is_dataclass
from datetime import tzinfo
from typing import Annotated, Any, get_args

import typer

from loki_py.base.time_units import NS_PER_S
from loki_py.cli.times import parse_timestamp
from loki_py.config.units import parse_duration_ns
from loki_py.config.zones import parse_zone


def option(text: str, *names: str, **more: Any) -> Any:
    """Return a Typer option with help `text`, named after its parameter by default."""
    return typer.Option(*names, help=text, **more)


def argument(text: str, metavar: str | None = None) -> Any:
    return typer.Argument(help=text, metavar=metavar)


@contextmanager
def usage_errors(text: str = "{}") -> Iterator[None]:
    """Turn errors about bad values into usage errors; `{}` in `text` is the error."""
    try:
        yield
    except (ValueError, LookupError, re.error) as error:
        raise typer.BadParameter(text.format(error)) from None


Quiet = Annotated[bool, option("Print only the result.", "--quiet", "-q")]
Stats = Annotated[bool, option("Print what the query cost.", "--stats")]
Since = Annotated[str, option("How far back, such as 1h30m.")]
From = Annotated[str, option("Start: RFC 3339, a date, or unix time.", "--from")]
To = Annotated[str, option("End, exclusive. Default: now.", "--to")]
Timezone = Annotated[
    str, option("Time zone: Local, UTC, Europe/Berlin, …", "--timezone", "-z")
]
Labels = Annotated[list[str] | None, option("name=value, repeatable.", "--label", "-l")]
Coloured = Annotated[
    bool, option("Colours even without a terminal.", "--colored-output")
]


@dataclass(frozen=True, slots=True)
class TimeOptions:
    """A time range; `timezone` applies to times without an offset."""

    since: Since = "1h"
    start: From = ""
    timezone: Timezone = "Local"
    end: To = ""

    def bounds(self) -> tuple[int, int]:
        """Return start and end in nanoseconds."""
        zone = zone_of(self.timezone)
        # Round up to the next second, so that entries pushed just now are included.
        now_ns = (time.time_ns() // NS_PER_S + 1) * NS_PER_S
        end_ns = timestamp_of(self.end, "--to", zone) if self.end else now_ns
        if self.start:
            start_ns = timestamp_of(self.start, "--from", zone)
        else:
            with usage_errors("--since: {}; write 5m, 1h30m or 2d"):
                start_ns = end_ns - parse_duration_ns(self.since)
        if start_ns >= end_ns:
            raise typer.BadParameter(
                "--from must be before --to, which defaults to now"
            )
        return start_ns, end_ns

    def params(self, query: str = "") -> list[tuple[str, str]]:
        """Return the parameters of a query over the range."""
        start_ns, end_ns = self.bounds()
        bounds = [("start", str(start_ns)), ("end", str(end_ns))]
        return [("query", query), *bounds] if query else bounds


def _global_options(
    *,
    quiet: Annotated[bool, option("", "--quiet", "-q", hidden=True)] = False,
    stats: Annotated[bool, option("", "--stats", hidden=True)] = False,
    output: Annotated[str, option("", "--output", "-o", hidden=True)] = "",
    timezone: Annotated[str, option("", "--timezone", "-z", hidden=True)] = "",
) -> None:
    """Options that logcli accepts with every command, though few commands use them."""


def expanded(command: Callable[..., None]) -> Callable[..., None]:
    """Return the command with its dataclasses replaced by their options.

    The result also accepts logcli's global options, and ignores those it does not use.
    """
    own = _parameters_of(command)
    groups = {n: p.annotation for n, p in own.items() if is_dataclass(p.annotation)}
    flat: dict[str, inspect.Parameter] = {}
    for name, parameter in own.items():
        flat |= _parameters_of(groups[name]) if name in groups else {name: parameter}
    flat |= {n: p for n, p in _parameters_of(_global_options).items() if n not in flat}

    def run(**given: Any) -> None:
        for name in groups:
            group = own[name].annotation
            given[name] = group(*(given[each.name] for each in fields(group)))
        command(**{name: given[name] for name in own})

    run.__doc__ = command.__doc__
    run.__annotations__ = {name: each.annotation for name, each in flat.items()}
    run.__signature__ = inspect.Signature([*flat.values()])  # type: ignore[attr-defined]
    return run


def group_of(text: str, **commands: Callable[..., None]) -> typer.Typer:
    """Return a command group with help `text`; each subcommand is `expanded`."""
    app = typer.Typer(help=text, no_args_is_help=True)
    for name, command in commands.items():
        app.command(name)(expanded(command))
    return app


def _parameters_of(function: Any) -> dict[str, inspect.Parameter]:
    found = inspect.signature(function).parameters
    return {name: each.replace(kind=each.KEYWORD_ONLY) for name, each in found.items()}


def move_leading_options(arguments: Sequence[str], group: Any) -> list[str]:
    """Return the arguments, with options before the command name moved behind it.

    logcli accepts options in both places: `logcli --addr=… query …`.

    Args:
        group: a dataclass of options that may precede the command, in addition to the
            global options.
    """
    takes_value: dict[str, bool] = {}
    for each in (_parameters_of(_global_options) | _parameters_of(group)).values():
        kind, declared = get_args(each.annotation)
        # Typer stores the first positional argument, here a name, in `default`.
        names = declared.default, *declared.param_decls
        takes_value |= dict.fromkeys(names, kind is not bool)
    moved: list[str] = []
    rest = list(arguments)
    while rest:
        name, equals, _ = rest[0].partition("=")
        if name not in takes_value:
            break
        count = 1 if equals or not takes_value[name] else 2
        moved += rest[:count]
        del rest[:count]
    words = 2 if rest[:1] in (["delete"], ["import"], ["rules"]) else 1
    return [*rest[:words], *moved, *rest[words:]]


def labels_of(pairs: Sequence[str] | None) -> dict[str, str]:
    """Return the labels of the option `--label`."""
    labels = {}
    for pair in pairs or ():
        name, equals, labels[name] = pair.partition("=")
        if not equals or not name:
            raise typer.BadParameter(f"--label {pair!r} is not name=value")
    return labels


def zone_of(name: str) -> tzinfo | None:
    """Return the time zone with this name, or None for local time."""
    with usage_errors("--timezone {}"):
        return parse_zone(name)


def timestamp_of(text: str, name: str, zone: tzinfo | None) -> int:
    """Parse the value of the time option `name` into unix nanoseconds."""
    with usage_errors(name + ": {}; write it as 2026-01-31T18:30:00Z or 1769884200"):
        return parse_timestamp(text, zone=zone)


def has_colours() -> bool:
    """Return whether to show colours: on a terminal, unless NO_COLOR is set."""
    return sys.stdout.isatty() and not os.environ.get("NO_COLOR")
