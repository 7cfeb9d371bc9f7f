"""`loki-py inspect`: print the contents of a file, without loading all of it."""

import json
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC
from functools import partial
from itertools import chain, islice
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.cli.terminal import say, shown, shown_json
from loki_py.errors import QueryInvalid

if TYPE_CHECKING:
    import pyarrow as pa

    from loki_py.base.encoding.framing import DamagedRange

type Row = Mapping[str, Any]

TIME_NAMES = {"from", "through"}
"""The timestamp columns that keep Loki's names, and so do not end in `_ns`."""

ROWS_MEASURED = 200
"""The number of leading rows that determine the column widths."""

COLUMN_CHARS_MAX = 200
"""A longer value shifts its own row, and does not widen the others."""


def json_lines(rows: Iterable[Row]) -> Iterator[str]:
    for row in rows:
        yield json.dumps(dict(row), ensure_ascii=False, default=str)


def aligned_lines(rows: Iterable[Row]) -> Iterator[str]:
    """Yield a line of column names and one line for each row.

    Numbers are aligned to the right; columns named `…_ns` are shown as times. If a row
    has different columns than the previous row, a new table starts.
    """
    rest = iter(rows)
    first = list(islice(rest, ROWS_MEASURED))
    names: list[str] = []
    for row in chain(first, rest):
        if list(row) != names:
            names = list(row)
            alike = [other for other in first if list(other) == names] or [row]
            layout = "  ".join(_layout_of(name, alike) for name in names)
            yield layout.format(*names).rstrip()
        yield layout.format(*(_text(name, row[name]) for name in names)).rstrip()


def _layout_of(name: str, rows: Sequence[Row]) -> str:
    """Return the format of a column, such as `{:>8}`."""
    values = [row[name] for row in rows]
    widths = (len(_text(name, value)) for value in values)
    width = max([len(name), *(each for each in widths if each <= COLUMN_CHARS_MAX)])
    is_number = all(value is None or isinstance(value, int | float) for value in values)
    return f"{{:{'>' if is_number else '<'}{width}}}"


def _text(name: str, value: Any) -> str:
    if value is None:
        return ""
    is_time = name.endswith("_ns") or name in TIME_NAMES
    if is_time and isinstance(value, int):
        return print_time(value, UTC, fraction=True)
    if name == "line" or isinstance(value, dict):
        return json.dumps(value, ensure_ascii=False)  # a line break stays in its row
    return str(value)


app = typer.Typer(
    help="Print the contents of a file in a data directory.", no_args_is_help=True
)

File = Annotated[
    Path,
    typer.Argument(
        exists=True, dir_okay=False, readable=True, help="A file in a data directory."
    ),
]
Json = Annotated[bool, typer.Option("--json", help="Print one JSON object per line.")]
Check = Annotated[
    bool, typer.Option("--check", help="Verify all checksums; exit with 1 on damage.")
]
Segments = Annotated[
    Path,
    typer.Argument(
        exists=True, readable=True, help="A segment, its folder, or a data directory."
    ),
]
Selector = Annotated[
    str | None,
    typer.Option(help="""Print the entries of these streams, such as '{app="a"}'."""),
]
Tenant = Annotated[
    str | None, typer.Option("--org-id", help="Print only the entries of this tenant.")
]


@app.command()
def wal(
    path: Segments,
    *,
    selector: Selector = None,
    tenant: Tenant = None,
    as_json: Json = False,
) -> None:
    """Print the records and damaged parts of the WAL, or some streams' entries."""
    from loki_py.cli.admin.inspect_wal import entry_rows, wal_rows  # noqa: PLC0415  # quick start
    from loki_py.logql.parser import parse_selector  # noqa: PLC0415

    if selector is None and tenant is None:
        rows = (row for _, buffer in _segments_in(path) for row in wal_rows(buffer))
        _print_checked(rows, lambda row: row["kind"] == "damaged", as_json=as_json)
        return
    try:
        matchers = () if selector is None else parse_selector(selector, allows_any=True)
    except QueryInvalid as error:
        raise typer.BadParameter(str(error), param_hint="--selector") from None
    damaged: set[Path] = set()

    def warn(segment: Path, damage: DamagedRange) -> None:
        if damage.torn:  # normal after a crash, and during a write
            say(f"the last record is incomplete: {segment}: {damage.reason}")
        else:
            damaged.add(segment)
            say(f"entries may be missing: {segment}: {damage.reason}")

    rows = (
        row
        for segment, buffer in _segments_in(path)
        for row in entry_rows(buffer, matchers, tenant, partial(warn, segment))
    )
    print_rows(rows, as_json=as_json)
    if damaged:
        raise typer.Exit(1)


def _segments_in(path: Path) -> Iterator[tuple[Path, pa.Buffer]]:
    """Yield a segment, or those of a folder in order, with their content."""
    from loki_py.ingester.wal.segment_file import segment_numbers, segment_path  # noqa: PLC0415

    if (path / "wal").is_dir():
        path /= "wal"
    paths = [path]
    if path.is_dir():
        paths = [segment_path(path, number) for number in segment_numbers(path)]
    if not paths:
        say(f"{path} has no WAL segment; a cut or a stop moves entries to block files")
    for each in paths:
        with suppress(FileNotFoundError):  # a running store has cut it
            yield each, _mapped(each)


@app.command()
def blocks(path: File, *, check: Check = False, as_json: Json = False) -> None:
    """Print the tenants, blocks and streams of a block file."""
    from loki_py.chunks.inspect import block_file_rows, is_damaged  # noqa: PLC0415

    _print_checked(
        block_file_rows(_mapped(path), check=check), is_damaged, as_json=as_json
    )


@app.command()
def pack(path: File, *, check: Check = False, as_json: Json = False) -> None:
    """Print the sections, row groups and chunks of a pack."""
    from loki_py.chunks.inspect import is_damaged, pack_rows  # noqa: PLC0415

    _print_checked(pack_rows(_mapped(path), check=check), is_damaged, as_json=as_json)


@app.command()
def index(path: File, *, as_json: Json = False) -> None:
    """Print the packs and chunks listed in an index file."""
    from loki_py.index.inspect import index_rows  # noqa: PLC0415

    print_rows(index_rows(_mapped(path)), as_json=as_json)


def _mapped(path: Path) -> pa.Buffer:
    """Memory-map the file, so that only the parts that are accessed are read."""
    import pyarrow as pa  # noqa: PLC0415

    if path.stat().st_size == 0:
        return pa.py_buffer(b"")
    with pa.memory_map(str(path)) as file:
        return file.read_buffer()


def _print_checked(
    rows: Iterable[Row], is_damaged: Callable[[Row], bool], *, as_json: bool
) -> None:
    """Print all rows; then exit with 1 if one of them shows damage."""
    has_damage = False

    def noted(row: Row) -> Row:
        nonlocal has_damage
        has_damage |= is_damaged(row)
        return row

    print_rows(map(noted, rows), as_json=as_json)
    if has_damage:
        say("the file is damaged")
        raise typer.Exit(1)


def print_rows(rows: Iterable[Row], *, as_json: bool = False) -> None:
    lines = map(shown_json, json_lines(rows)) if as_json else aligned_lines(rows)
    for line in lines:
        sys.stdout.write(f"{shown(line)}\n")
