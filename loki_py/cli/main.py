"""The command `loki-py`.

Exit statuses: 0 success, 1 the server refused or a file could not be read, 2 a usage
error.

Commands import what they need when they run, because a query must not wait for the
libraries of the server.
"""

import io
import os
import signal
import sys
from collections.abc import Callable, Mapping
from importlib import import_module
from pathlib import Path
from typing import Annotated

import typer

from loki_py.base.system.file_errors import described
from loki_py.base.system.resources import size_library_pools
from loki_py.cli.cpu import supported_cpu
from loki_py.cli.health import health
from loki_py.cli.loki_switches import VERSION, translated_arguments
from loki_py.cli.terminal import hint_for, say
from loki_py.errors import ConfigInvalid, LokiError

ConfigFile = Annotated[
    Path | None,
    # Typer's own error for an unreadable file names no remedy.
    typer.Option("--config", "-c", help="Configuration file (YAML).", readable=False),
]
Target = Annotated[str, typer.Option(help="Components to run. Default: all.")]
DataDir = Annotated[str, typer.Option(help="Directory for all data. Default: ./data.")]
HttpPort = Annotated[
    int | None,
    typer.Option(
        min=0, max=65_535, help="Port of the API; 0: any free one. Default: 3100."
    ),
]
GrpcPort = Annotated[
    int | None,
    typer.Option(min=0, max=65_535, help="Port of gRPC. Default: 9095."),
]
Workers = Annotated[
    str,
    typer.Option(
        metavar="N|auto",
        help="Further processes that serve pushes and queries. Default: 0.",
    ),
]
Tenants = Annotated[
    bool,
    typer.Option(
        "--tenants",
        help="Separate tenants by X-Scope-OrgID, as a new store does anyway. A request "
        "without that header belongs to no_auth_tenant.",
    ),
]
Assignments = Annotated[
    list[str] | None,
    typer.Option(
        "--set", help="Set a configuration key, as key.path=value in YAML; repeatable."
    ),
]
ExpandEnv = Annotated[
    bool,
    typer.Option(
        "--config.expand-env",
        help="Replace ${NAME:default} in the file by environment variables.",
    ),
]
VerifyConfig = Annotated[
    bool, typer.Option("--verify-config", help="Check the configuration and exit.")
]
PrintConfig = Annotated[
    bool,
    typer.Option("--print-config-stderr", help="Print the resulting configuration."),
]
ListTargets = Annotated[
    bool, typer.Option("--list-targets", help="Print the values of --target and exit.")
]
# Hidden options that `loki_switches` translates Loki's command line to.
Switches = Annotated[list[str] | None, typer.Option("--switch", hidden=True)]
LikeLoki = Annotated[bool, typer.Option("--like-loki", hidden=True)]


def serve(
    *,
    config: ConfigFile = None,
    target: Target = "",
    data_dir: DataDir = "",
    http_port: HttpPort = None,
    grpc_port: GrpcPort = None,
    workers: Workers = "",
    tenants: Tenants = False,
    assignments: Assignments = None,
    expand_env: ExpandEnv = False,
    verify_config: VerifyConfig = False,
    print_config: PrintConfig = False,
    list_targets: ListTargets = False,
    switches: Switches = None,
    like_loki: LikeLoki = False,
) -> None:
    """Run the server until it is stopped. Loki's own switches work too."""
    _prepare_process()
    from loki_py.app.targets import TARGETS  # noqa: PLC0415  # imports libraries
    from loki_py.cli import settings as reading  # noqa: PLC0415
    from loki_py.config import loader  # noqa: PLC0415

    if list_targets:
        print("\n".join(TARGETS))
        return
    shortcuts = {
        "target": target,
        "common.path_prefix": data_dir,
        "server.http_listen_port": http_port,
        "server.grpc_listen_port": grpc_port,
        "server.workers": workers,
        "tenants_enabled": "true" if tenants else None,
    }
    settings, notes = reading.read_config(
        config,
        shortcuts,
        switches or (),
        assignments or (),
        expand_env=expand_env,
        like_loki=like_loki,
    )
    if print_config:
        print(loader.print_config(settings), file=sys.stderr)
    log_level = reading.start_logs(settings, notes)
    if verify_config:
        reading.verify(settings)
        return
    from loki_py.app import serve as server  # noqa: PLC0415  # slow to import

    raise typer.Exit(server.serve(settings, log_level))


def _prepare_process() -> None:
    """Configure Python for a server, before libraries are imported.

    Raises: ConfigInvalid if Python skips `assert`.
    """
    if not __debug__:
        raise ConfigInvalid(
            "python -O and PYTHONOPTIMIZE turn off checks that protect stored logs; "
            "start the server without them"
        )
    from loki_py.app import memory  # noqa: PLC0415  # quick start

    memory.prepare_server()


def token(
    name: Annotated[
        str, typer.Argument(help="Name of the client that gets the token.")
    ],
    *,
    scope: Annotated[
        list[str] | None,
        typer.Option(help="read, write, metrics or admin; repeatable. Default: read."),
    ] = None,
    tenant: Annotated[
        list[str] | None,
        typer.Option(help="Tenant, or * for all; repeatable. Default: fake."),
    ] = None,
    selector: Annotated[
        list[str] | None,
        typer.Option(help="Read only streams that match a selector; repeatable."),
    ] = None,
) -> None:
    """Create a token: print the client's secret and the server's configuration line."""
    from loki_py.cli.admin.new_token import new_token  # noqa: PLC0415  # quick start

    print(
        new_token(
            name, tenants=tenant or (), scopes=scope or (), selectors=selector or ()
        )
    )


def rollout(
    quorums: Annotated[
        list[str],
        typer.Argument(help="For each quorum, its StatefulSets, joined by commas."),
    ],
) -> None:
    """Replace outdated pods one by one, without losing a quorum; for the chart."""
    from loki_py.app.kubernetes.rollout import roll_out_forever  # noqa: PLC0415  # quick start
    from loki_py.base.runtime.logs import configure_logs  # noqa: PLC0415
    from loki_py.config.schema import StatefulSetConfig  # noqa: PLC0415

    configure_logs("info", log_format="logfmt")
    credentials = Path(StatefulSetConfig().credentials_directory)
    roll_out_forever([each.split(",") for each in quorums], credentials)


def version() -> None:
    """Print the version."""
    from importlib.metadata import version as version_of  # noqa: PLC0415

    print(version_of("loki-py"))


COMMANDS: Mapping[str, Callable[..., None]] = {
    "serve": serve,
    "health": health,
    "rollout": rollout,
    "token": token,
    "version": version,
}

GROUPS = {
    "delete": "loki_py.cli.admin.delete_commands",
    "import": "loki_py.cli.ingest.import_commands",
    "inspect": "loki_py.cli.admin.inspect_commands",
    "index": "loki_py.cli.admin.index_commands",
    "rules": "loki_py.cli.admin.rules_commands",
}
"""Maps each command that has subcommands to the module whose `app` defines them."""


def command_line(name: str = "") -> typer.Typer:
    """Build the Typer application.

    Args:
        name: the command that will run. Other commands may be left unregistered,
            because registering all commands takes longer than running most of them.
    """
    app = typer.Typer(
        help="A log store with Loki's API.",
        no_args_is_help=True,
        add_completion=False,
        pretty_exceptions_enable=False,
        context_settings={"help_option_names": ["-h", "--help"]},
    )
    groups = [name] if name in GROUPS else []
    if name not in COMMANDS and not groups:
        from loki_py.cli import client_commands, options  # noqa: PLC0415

        commands = client_commands.COMMANDS
        for each in [name] if name in commands else commands:
            app.command(each)(options.expanded(commands[each]))
        groups = [] if name in commands else list(GROUPS)
    for each in groups:
        app.add_typer(import_module(GROUPS[each]).app, name=each)
    for each, command in COMMANDS.items():
        app.command(each)(command)
    return app


def print_utf8() -> None:
    """Print UTF-8 whatever the locale is, so that lines look as they were pushed."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(encoding="utf-8", errors="backslashreplace")


def typed_text(argument: str) -> str:
    """Return an argument as it was typed, even if the locale is not UTF-8.

    A leading byte order mark is removed; a query that is read from a file, as in
    `"$(cat query.logql)"`, may have one.
    """
    try:
        argument.encode()
    except UnicodeEncodeError:
        argument = os.fsencode(argument).decode("utf-8", "replace")
    return argument.removeprefix("\ufeff")


def _run() -> None:
    arguments = translated_arguments([typed_text(each) for each in sys.argv[1:]])
    if arguments == [VERSION]:
        version()  # bypasses Typer, which needs pydantic to read arguments
        sys.exit()
    if arguments and arguments[0][:1] == "-":
        from loki_py.cli.connection import Connection  # noqa: PLC0415
        from loki_py.cli.options import move_leading_options  # noqa: PLC0415

        arguments = move_leading_options(arguments, Connection)
    command_line(*arguments[:1])(arguments)


def main() -> None:
    """Run the command line; errors are one line on standard error."""
    print_utf8()
    size_library_pools()
    try:
        with supported_cpu():
            _run()
    except BrokenPipeError:
        # The reader of our output has closed the pipe, as `head` does.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        sys.exit(128 + signal.SIGPIPE)
    except ConfigInvalid as error:
        say(f"loki-py: {error}")
        sys.exit(2)
    except OSError as error:
        say(f"loki-py: {described(error)}")
        sys.exit(1)
    except LokiError as error:
        say(f"loki-py: {error}")
        if hint := hint_for(error):
            say(hint)
        sys.exit(1)
    except KeyboardInterrupt:
        sys.exit(130)
