"""The commands that show the status, and those that end what it reports."""

import json
import textwrap
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Annotated, Any

import typer

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.cli.connection import Connection
from loki_py.cli.options import argument, option
from loki_py.cli.terminal import inert_row, say, shown_json
from loki_py.client.connection import Connections, RequestFailed, path_of

REFUSALS = "/loki/api/v1/refusals"
WIDTH = 100

SUMMARY_MAX = 5
"""How many refusals a summary names."""

AFFECTED_MAX = 20
"""How many of the tenants whose queries fail are listed."""

type Json = Mapping[str, Any]
Output = Annotated[str, option("default or json.", "--output", "-o")]


def status(*, output: Output = "default", connection: Connection) -> None:
    """Print the state of all members; exit with 1 if something is wrong."""
    is_json, client = _is_json(output), connection.client()
    found = json.loads(client.get("/status"))
    found["refusals"] = json.loads(client.get("/refusals"))["data"]
    if is_json:
        print(shown_json(json.dumps(found, ensure_ascii=False)))
    else:
        print("\n".join(map(inert_row, _status_lines(found))))
    if not found["healthy"]:
        raise typer.Exit(1)


def accept_loss(
    ids: Annotated[list[str] | None, argument("As `status` lists them.", "ID…")] = None,
    *,
    every: Annotated[bool, option("All that `status` lists.", "--all")] = False,
    connection: Connection,
) -> None:
    """Go on without lost lines, so that the queries which they affect succeed."""
    if bool(ids) == every:
        raise typer.BadParameter("name the losses that `status` lists, or give --all")
    client = connection.client()
    listed = () if ids else json.loads(client.get("/status"))["losses"]
    for loss_id in (chosen := dict.fromkeys(ids or (each["id"] for each in listed))):
        client.post(path_of("/accept_loss", [("id", loss_id)]), b"", {})
        print(inert_row(f"Accepted {loss_id}."))
    if not chosen:
        print("No loss is known.")


def ingesters(*, output: Output = "default", connection: Connection) -> None:
    """List the ingesters that get a tenant's pushes or may hold its unflushed lines."""
    from loki_py.cli.admin.inspect_commands import aligned_lines  # noqa: PLC0415  # slow

    is_json = _is_json(output)
    found = json.loads(connection.client().get("/loki/api/v1/ingesters"))["ingesters"]
    if is_json:
        print(shown_json(json.dumps(found, ensure_ascii=False)))
    elif not found:
        print("No ingester of a ring gets or holds lines of this tenant.")
    else:
        print("\n".join(map(inert_row, aligned_lines(map(_ingester_row, found)))))


def refusals(
    *,
    all_tenants: Annotated[
        bool, option("Those of all tenants; needs the scope admin.", "--all")
    ] = False,
    output: Output = "default",
    connection: Connection,
) -> None:
    """List the pushes that were refused in the last day: why, and from whom."""
    is_json = _is_json(output)
    found = json.loads(
        connection.client().get("/refusals" if all_tenants else REFUSALS)
    )
    for warning in found.get("warnings", ()):
        say(f"warning: {warning}")
    if is_json:
        print(shown_json(json.dumps(found["data"], ensure_ascii=False)))
    elif not found["data"]:
        print("No push was refused in the last day.")
        if not all_tenants:
            say("that concerns one tenant; see --org-id and --all")
    else:
        texts = ("\n".join(map(inert_row, _refusal_lines(r))) for r in found["data"])
        print("\n\n".join(texts))


def release_streams(
    *,
    idle: Annotated[str, option("How long a stream must have had no lines.")] = "1m",
    connection: Connection,
) -> None:
    """Stop counting a tenant's idle streams against its limit; no line is removed."""
    path = path_of("/loki/api/v1/release_streams", [("idle", idle)])
    found = json.loads(connection.client().post(path, b"", {}))
    if count := found["data"]["released"]:
        print(f"Released up to {count} streams on each ingester.")
    else:
        print(f"No active stream has been idle for {idle}; see --idle.")
    for warning in found.get("warnings", ()):
        say(f"warning: {warning}")
        raise typer.Exit(1)


def refusals_note(client: Connections, *, since_ns: int) -> str:
    """Return a note about the refusals since a time, for an empty result."""
    since = print_time(since_ns)
    try:
        found = json.loads(client.request("GET", REFUSALS))["data"]
        recent = _summary([each for each in found if each["last"] >= since], _amount_of)
    except (
        RequestFailed,
        ValueError,
        LookupError,
        TypeError,
    ):  # another kind of server
        return ""
    listed = ", ".join(recent)
    return f"The store has refused {listed}; see `loki-py refusals`." if recent else ""


def _summary(found: Sequence[Json], text_of: Callable[[Json], str]) -> list[str]:
    """Describe the largest refusals, and count the others."""
    largest = sorted(found, key=lambda each: -(each["lines"] or each["pushes"]))
    more = [f"and {len(found) - SUMMARY_MAX} more"] if len(found) > SUMMARY_MAX else []
    return [*map(text_of, largest[:SUMMARY_MAX]), *more]


def _is_json(output: str) -> bool:
    if output not in {"default", "json"}:
        raise typer.BadParameter(f"--output {output!r} is not one of default, json")
    return output == "json"


def _status_lines(found: Json) -> Iterator[str]:
    from loki_py.cli.admin.inspect_commands import aligned_lines  # noqa: PLC0415  # slow

    yield from aligned_lines(map(_member_row, found["members"]))
    yield ""
    for part in found["parts"]:
        yield f"{part['name']:<12} {part['state']:<8} {part['detail']}".rstrip()
    if found["refusals"]:
        yield ""
        yield "Refused in the last day (`loki-py refusals --all` has the senders):"
    texts = _summary(
        found["refusals"], lambda r: f"{_title_of(r)}, last at {r['last']}"
    )
    yield from (f"  {text}" for text in texts)
    for each in found["problems"]:
        yield ""
        yield from _wrapped(f"{each['severity'].upper()}: {each['message']}", "")
        yield from _wrapped(f"Remedy: {each['remedy']}", "  ")
    for each in found.get("losses", ()):
        yield ""
        yield from _wrapped(f"LOSS {each['id']}: {each['message']}", "")
        yield from _wrapped(f"Remedy: {each['remedy']}", "  ")
    if affected := found.get("affected"):
        yield from ("", *_affected_lines(affected))
    if found["healthy"]:
        yield from ("", "No problems.")


def _affected_lines(affected: Json) -> Iterator[str]:
    if affected["is_everyone"]:
        yield "The queries of all tenants fail."
        return
    yield "Queries of these tenants fail if their range reaches this time:"
    listed = affected["tenants"][:AFFECTED_MAX]
    for each in listed:
        yield f"  {print_time(int(each['from_ns']))}  {each['tenant']}"
    if more := affected["tenants_count"] - len(listed):
        yield f"  and {more:,} more; see --output json"


def _ingester_row(ingester: Json) -> dict[str, str]:
    from_ns = ingester["unflushed_from_ns"] or "-"
    return {
        "ingester": ingester["name"],
        "zone": ingester["zone"] or "-",
        "state": "absent" if ingester["is_absent"] else "present",
        "pushes": {True: "yes", False: "no", None: "unknown"}[ingester["gets_pushes"]],
        "unflushed from": from_ns
        if from_ns in {"-", "unknown"}
        else print_time(int(from_ns)),
    }


def _member_row(member: Json) -> dict[str, str]:
    share, age_s = member["share"], member["unflushed_age_s"]
    fullest = max((each["used_ratio"] for each in member["disks"]), default=None)
    return {
        "member": member["name"],
        "state": member["state"],
        "target": member["target"] or "-",
        "version": member["version"],
        "zone": member["zone"] or "-",
        "address": member["address"] or "-",
        "share": "-" if share is None else f"{share:.0%}",
        "disk": "-" if fullest is None else f"{fullest:.0%}",
        "unflushed": "-" if age_s is None else f"{age_s // 60}m{age_s % 60}s",
    }


def _refusal_lines(refusal: Json) -> Iterator[str]:
    yield f"{_title_of(refusal)} from {refusal['first']} to {refusal['last']}"
    if refusal["detail"]:
        yield f"  {refusal['detail']}"
    for each in refusal["senders"]:
        token = f" with the token {each['token']}" if each["token"] else ""
        yield f"  from {each['address']}{token} {each['stream']}".rstrip()
    if setting := refusal["setting"]:
        limit = "" if refusal["limit"] is None else f" is {refusal['limit']}"
        yield f"  Setting: {setting}{limit}"
    yield from _wrapped(f"Remedy: {refusal['remedy']}", "  ")


def _title_of(refusal: Json) -> str:
    return f"{refusal['tenant'] or 'no tenant'}: {_amount_of(refusal)}"


def _amount_of(refusal: Json) -> str:
    lines, pushes = refusal["lines"], refusal["pushes"]
    if lines:
        return f"{lines:,} line{'s' * (lines > 1)} ({refusal['reason']})"
    return f"{pushes:,} push{'es' * (pushes > 1)} ({refusal['reason']})"


def _wrapped(text: str, indent: str) -> list[str]:
    return textwrap.wrap(
        text,
        WIDTH,
        initial_indent=indent,
        subsequent_indent="  ",
        break_long_words=False,
        break_on_hyphens=False,
    )
