"""`loki-py queries` and `loki-py tenants`: who uses the store, and at what cost."""

import csv
import json
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Annotated, Any

import typer

from loki_py.base.encoding.sizes import size_text
from loki_py.base.time_units import NS_PER_S
from loki_py.cli.connection import Connection
from loki_py.cli.options import From, Since, TimeOptions, Timezone, To, argument, option
from loki_py.cli.terminal import inert_row, say, shown, shown_json
from loki_py.client.connection import RequestFailed, path_of
from loki_py.config.units import print_duration

TEXT_CHARS_MAX = 300
"""A table shows this much of a query's text."""

_FORMULA_STARTS = ("=", "+", "-", "@", "\t", "\r")

type Json = Mapping[str, Any]
type Params = Sequence[tuple[str, str]]


def queries(
    *,
    cancel: Annotated[
        list[str] | None,
        option(
            "Stop the query with this id; repeatable. `all`: with --org-id.",
            metavar="ID",
        ),
    ] = None,
    limit: Annotated[int, option("How many finished texts to list.", min=0)] = 10,
    output: Annotated[str, option("default or json.", "--output", "-o")] = "default",
    connection: Connection,
) -> None:
    """List the running queries and the costliest of the last hour, or cancel some."""
    _check_output(output, "default", "json")
    if cancel:
        _cancel(connection, cancel)
        return
    found = _data_of(connection, "GET", "/queries", "/loki/api/v1/queries", [])
    if output == "json":
        print(shown_json(json.dumps(found, ensure_ascii=False)))
    else:
        print("\n".join(map(inert_row, _query_lines(found, limit))))


def tenants(
    tenant: Annotated[
        str, argument("List the services of this tenant.", "[TENANT]")
    ] = "",
    *,
    since: Since = "24h",
    start: From = "",
    end: To = "",
    timezone: Timezone = "Local",
    output: Annotated[
        str, option("default, json or csv.", "--output", "-o")
    ] = "default",
    connection: Connection,
) -> None:
    """Print each tenant's limits and their use, its lines, storage and queries."""
    _check_output(output, "default", "json", "csv")
    times = TimeOptions(since, start, timezone, end).params()
    connection = replace(connection, org_id=tenant or connection.org_id)
    found = _data_of(connection, "GET", "/tenants", "/loki/api/v1/tenant", times)
    if found.get("services") == []:
        say("this tenant has no stored lines, and none in the range")
    if output == "json":
        print(shown_json(json.dumps(found, ensure_ascii=False)))
    elif output == "csv":
        _print_csv(found["services"] if tenant else found["tenants"])
    else:
        print("\n".join(map(inert_row, _tenant_lines(found))))


def _check_output(output: str, *known: str) -> None:
    if output not in known:
        raise typer.BadParameter(
            f"--output {output!r} is not one of {', '.join(known)}"
        )


def _data_of(
    connection: Connection, method: str, of_all: str, of_one: str, params: Params
) -> Json:
    """Ask as an administrator of the store, and if that is refused, of one tenant."""
    named = [("tenant", connection.org_id)] if connection.org_id else []
    try:
        return _request(connection, method, of_all, [*params, *named])
    except RequestFailed as error:
        # A proxy may not pass on the routes for administration.
        if error.status != 403 and not (named and error.status == 404):
            raise
    return _request(connection, method, of_one, params)


def _request(connection: Connection, method: str, path: str, params: Params) -> Json:
    found = json.loads(connection.client().request(method, path_of(path, params)))
    for warning in found.get("warnings", ()):
        say(f"warning: {warning}")
    data: Json = found["data"]
    return data


def _cancel(connection: Connection, ids: Sequence[str]) -> None:
    if "all" in ids and not connection.org_id:
        raise typer.BadParameter("--cancel all needs the tenant; give it with --org-id")
    params = [("all", "true")] if "all" in ids else [("id", each) for each in ids]
    paths = "/queries/cancel", "/loki/api/v1/queries/cancel"
    cancelled = _data_of(connection, "POST", *paths, params)["cancelled"]
    for each in cancelled:
        print(inert_row(f"Cancelled {each}."))
    if not cancelled:
        print("No query runs.")
    if ended := [each for each in ids if each not in {*cancelled, "all"}]:
        say(f"not running: {', '.join(ended)}")


def _query_lines(found: Json, limit: int) -> Iterator[str]:
    count, running = found["running_count"], found["running"]
    if running:
        yield f"Running: {count:,}" + f", the oldest {len(running)}" * (
            count > len(running)
        )
        yield from _table(map(_running_row, running))
        yield "Stop one with --cancel ID, or a tenant's with --cancel all --org-id T."
    else:
        yield "No query runs."
    if groups := found["costliest"][:limit]:
        yield from ("", "Costliest of the last hour:")
        yield from _table(map(_group_row, groups))


def _running_row(query: Json) -> dict[str, str]:
    return {
        "id": query["id"],
        "tenant": query["tenant"],
        "member": query["member"],
        "state": query["outcome"],
        "waited": f"{query['waited_s']:.1f}s",
        **_cost_cells(query, query),
    }


def _group_row(group: Json) -> dict[str, str]:
    return {
        "tenant": group["last"]["tenant"],
        "count": f"{group['count']:,}",
        "failed": f"{group['failures']:,}",
        **_cost_cells(group, group["last"]),
    }


def _cost_cells(cost: Json, query: Json) -> dict[str, str]:
    names = [query[name] for name in ("caller", "grafana_user", "dashboard", "tags")]
    text = " ".join(query["query"].split()) or query["route"]
    return {
        "ran": f"{cost['ran_s']:.1f}s",
        "read": size_text(cost["read_bytes"]),
        "memory": size_text(cost["memory_bytes"]),
        "caller": " ".join(filter(None, names)) or query["address"] or "-",
        "hash": str(query["hash"] or "-"),
        "query": text[:TEXT_CHARS_MAX] + "…" * (len(text) > TEXT_CHARS_MAX),
    }


def _tenant_lines(found: Json) -> Iterator[str]:
    if not found["tenants"]:
        yield "No tenant has lines."
        return
    yield from _table(map(_tenant_row, found["tenants"]))
    yield f"Refusals and queries are counted from {found['counted_since']} on."
    if services := found.get("services"):
        yield ""
        yield from _table({"service": e["service"], **_size_cells(e)} for e in services)


def _tenant_row(row: Json) -> dict[str, str]:
    rate, rate_max = size_text(row["rate_bytes"]), size_text(row["rate_limit_bytes"])
    streams = f"{row['streams']:,}"
    if row["streams_limit"]:
        streams += f" of {row['streams_limit']:,} ({row['streams_ratio']:.0%})"
    label = row["widest_label"]
    retention_ns = row["retention_s"] * NS_PER_S
    return {
        "tenant": row["tenant"],
        "rate": f"{rate}/s of {rate_max}/s ({row['rate_ratio']:.0%})",
        "streams": streams,
        "widest label": f"{label} ({row['widest_label_values']:,})" if label else "-",
        **_size_cells(row),
        "refused": size_text(row["refused_bytes"]),
        "retention": print_duration(retention_ns) if retention_ns else "forever",
        "queries": f"{row['queries']:,}",
        "query time": f"{row['query_s']:,.1f}s",
        "query read": size_text(row["query_bytes"]),
    }


def _size_cells(row: Json) -> dict[str, str]:
    lines = row["accepted_lines"]
    sizes = {name: row[f"{name}_bytes"] for name in ("accepted", "stored", "growth")}
    return {
        "lines": "?" if lines is None else f"{lines:,}",
        **{
            name: "?" if size is None else size_text(size)
            for name, size in sizes.items()
        },
    }


def _table(rows: Iterable[Mapping[str, str]]) -> Iterator[str]:
    from loki_py.cli.admin.inspect_commands import aligned_lines  # noqa: PLC0415  # slow

    return aligned_lines(rows)


def _print_csv(rows: Sequence[Json]) -> None:
    """Print rows; with an apostrophe, a spreadsheet takes no name for a formula."""

    def cell_of(value: object) -> object:
        if not isinstance(value, str):
            return value
        return "'" * value.startswith(_FORMULA_STARTS) + shown(value)

    writer = csv.writer(sys.stdout, lineterminator="\n")
    writer.writerows([rows[0].keys()] if rows else [])
    writer.writerows(map(cell_of, row.values()) for row in rows)
