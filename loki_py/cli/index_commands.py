"""`loki-py index`: repair the index of a store."""

from pathlib import Path
from typing import Annotated

import typer

from loki_py.cli.options import argument, option

app = typer.Typer(help="Repair the index of a store.", no_args_is_help=True)


@app.command()
def rebuild(
    tenants: Annotated[list[str] | None, argument("None means all.", "TENANT…")] = None,
    *,
    config: Annotated[
        Path | None, option("That of the server.", "--config", "-c")
    ] = None,
    data_dir: Annotated[
        str, typer.Option(help="Where everything is kept; ./data if not given.")
    ] = "",
    assignments: Annotated[
        list[str] | None, typer.Option("--set", help="key.path=value of any key.")
    ] = None,
) -> None:
    """Make the index anew from the packs; no server may write to the store."""
    from loki_py.app.index_rebuild import rebuild_all  # noqa: PLC0415  # quick start
    from loki_py.cli import settings as reading  # noqa: PLC0415

    shortcuts = {"common.path_prefix": data_dir}
    settings, _ = reading.read_config(config, shortcuts, (), assignments or ())
    has_problems = False
    for tenant, day, packs_count, problems in rebuild_all(settings, tenants or ()):
        for problem in problems:
            has_problems = True
            print(f"{tenant} {day}: left as it is: {problem}")
        if not problems:
            print(f"{tenant} {day}: {packs_count} packs")
    if has_problems:
        raise typer.Exit(1)
