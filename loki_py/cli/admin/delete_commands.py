"""`loki-py delete`: delete lines, and list or cancel delete requests."""

import json
from typing import Annotated

import typer

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.time_units import NS_PER_S
from loki_py.cli.admin.inspect_commands import print_rows
from loki_py.cli.connection import Connection
from loki_py.cli.options import From, TimeOptions, Timezone, To, group_of, option
from loki_py.cli.terminal import say
from loki_py.client.connection import RequestFailed, path_of

PATH = "/loki/api/v1/delete"


def create(
    query: Annotated[str, typer.Argument(help="A log query; its lines are deleted.")],
    *,
    since: Annotated[str, typer.Option("--since", help="How far back.")] = "",
    start: From = "",
    end: To = "",
    max_interval: Annotated[str, option("Sent to the server, which ignores it.")] = "",
    timezone: Timezone = "Local",
    dry_run: Annotated[
        bool, option("Only count the lines; that needs the scope read.", "--dry-run")
    ] = False,
    connection: Connection,
) -> None:
    """Delete the lines that a query returns."""
    if not since and not start:
        raise typer.BadParameter("--from or --since is required")
    start_ns, end_ns = TimeOptions(since, start, timezone, end).bounds()
    if dry_run:
        from loki_py.cli.admin.dry_deletes import count_of  # noqa: PLC0415  # slow

        # A request has whole seconds; without an end, it has the server's time.
        last_ns = end_ns // NS_PER_S * NS_PER_S if end else end_ns
        count = count_of(connection, query, start_ns // NS_PER_S * NS_PER_S, last_ns)
        print(f"Would delete {count:,} line{'s' * (count != 1)}.")
        return
    request = [("query", query), ("start", str(start_ns // NS_PER_S))]
    if end:
        request.append(("end", str(end_ns // NS_PER_S)))
    if max_interval:
        request.append(("max_interval", max_interval))
    _request(connection, "POST", request)
    print("Deleted. `loki-py delete list` shows the request.")
    if not connection.org_id:
        say("that concerns only the default tenant, or the token's; see --org-id")


def list_requests(*, connection: Connection) -> None:
    """List the delete requests that are not cancelled."""
    found = json.loads(_request(connection, "GET", []))
    print_rows(
        {
            "id": each["request_id"],
            "status": each["status"],
            **{
                name: print_time(int(each[name] * NS_PER_S))
                for name in ("created_at", "start_time", "end_time")
            },
            "query": each["query"],
        }
        for each in found
    )


def cancel(
    request_id: Annotated[
        str, typer.Argument(metavar="ID", help="From `delete list`.")
    ],
    *,
    force: Annotated[
        bool, typer.Option("--force", help="Cancel even if lines were destroyed.")
    ] = False,
    connection: Connection,
) -> None:
    """Cancel a delete request, so that its lines are visible again."""
    request = [("request_id", request_id)] + ([("force", "true")] if force else [])
    try:
        connection.client().request("DELETE", path_of(PATH, request))
    except RequestFailed as error:
        if error.status != 400 or force:
            raise
        hint = "--force cancels the request, but lines that it has removed stay lost"
        raise RequestFailed(f"{error}\n{hint}", status=400) from None
    print("Cancelled.")


def _request(
    connection: Connection, method: str, params: list[tuple[str, str]]
) -> bytes:
    client = connection.client()
    try:
        return (
            client.get(PATH)
            if method == "GET"
            else client.request(method, path_of(PATH, params))
        )
    except RequestFailed as error:
        if error.status != 404:
            raise
        hint = "deletes need a querier, and compactor.retention_enabled: true"
        raise RequestFailed(f"{error}; {hint}", status=404) from None


app = group_of(
    "Delete lines, list delete requests, cancel them.",
    create=create,
    list=list_requests,
    cancel=cancel,
)
