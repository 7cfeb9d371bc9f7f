"""`loki-py rules`: list, load, compare, check and test rules."""

import difflib
import json
from collections.abc import Mapping, Sequence
from itertools import groupby
from operator import attrgetter
from pathlib import Path
from typing import Annotated, Any
from urllib.parse import quote

import typer

from loki_py.cli.admin.inspect_commands import print_rows
from loki_py.cli.connection import Connection
from loki_py.cli.options import (
    From,
    Since,
    TimeOptions,
    Timezone,
    To,
    argument,
    group_of,
    option,
)
from loki_py.cli.terminal import read_text, shown
from loki_py.client.connection import Connections, RequestFailed, path_of
from loki_py.errors import ConfigInvalid, ValidationFailed
from loki_py.ruler.groups import RuleGroup
from loki_py.ruler.yaml_printing import print_group
from loki_py.ruler.yaml_reading import read_named, read_namespaces

PATH = "/loki/api/v1/rules"
TEST_PATH = "/loki/api/v1/test_rules"
_YAML = {"Content-Type": "application/yaml"}

Files = Annotated[list[Path], argument("Rule files in Prometheus's format.", "FILE…")]
Namespaces = Annotated[str, option("Only these namespaces, separated by commas.")]
type Place = tuple[str, str]
"""The names of a namespace and of a group in it."""
type Groups = Mapping[Place, RuleGroup]
type Change = tuple[Place, RuleGroup | None, RuleGroup | None]
"""A group's `Place`, its version on the server, and its version in the local files.

A version is None if the group does not exist on that side.
"""


def list_groups(*, connection: Connection) -> None:
    """List the groups of rules."""
    print_rows(
        {"namespace": namespace, "group": name, "rules": len(group.rules)}
        for (namespace, name), group in _groups_at(connection.client()).items()
    )


def get(
    namespace: Annotated[str, typer.Argument(help="Default: all namespaces.")] = "",
    group: Annotated[str, typer.Argument(help="Default: all groups.")] = "",
    *,
    connection: Connection,
) -> None:
    """Print rules as YAML."""
    _show(connection.client().get(_path_of(namespace, group)).decode().rstrip("\n"))


def load(files: Files, *, connection: Connection) -> None:
    """Upload the rule groups in the files; other groups are kept."""
    client = connection.client()
    _apply(client, [each for each in _differences(client, files) if each[2]])


def sync(files: Files, *, namespaces: Namespaces = "", connection: Connection) -> None:
    """Upload the rule groups in the files, and delete all other groups."""
    client = connection.client()
    _apply(client, _differences(client, files, namespaces))


def diff(files: Files, *, namespaces: Namespaces = "", connection: Connection) -> None:
    """Print what sync would change."""
    for place, *groups in _differences(connection.client(), files, namespaces):
        old, new = (print_group(each).splitlines() if each else [] for each in groups)
        name = "/".join(place)
        for line in difflib.unified_diff(old, new, name, name, lineterm=""):
            _show(line)


def delete(
    namespace: Annotated[str, typer.Argument()],
    group: Annotated[str, typer.Argument(help="Default: all groups.")] = "",
    *,
    connection: Connection,
) -> None:
    """Delete a group, or a namespace with all of its groups."""
    connection.client().request("DELETE", _path_of(namespace, group))
    print("Deleted.")


def lint(files: Files) -> None:
    """Check files without a server."""
    has_errors = False
    for path in files:
        try:
            groups = groups_in([path])
        except ConfigInvalid as error:
            has_errors = True
            _show(str(error))
        else:
            rules_count = sum(len(group.rules) for group in groups.values())
            _show(f"{path}: {len(groups)} groups, {rules_count} rules")
    if has_errors:
        raise typer.Exit(1)


def try_file(
    file: Annotated[Path, typer.Argument(help="A rule file; it is not stored.")],
    *,
    since: Since = "6h",
    start: From = "",
    end: To = "",
    timezone: Timezone = "Local",
    connection: Connection,
) -> None:
    """Show when the rules of a file would have fired, and what they cost."""
    groups_in([file])
    path = path_of(TEST_PATH, TimeOptions(since, start, timezone, end).params())
    body = read_text(file).encode()
    response = json.loads(connection.client().post(path, body, _YAML))
    for group in response["data"]["groups"]:
        for rule in group["rules"]:
            for line in trial_lines(group["name"], rule):
                _show(line)


def trial_lines(group: str, rule: Mapping[str, Any]) -> Sequence[str]:
    cost = rule["cost"]
    each = f"{cost['seconds'] * 1e3:.0f} ms and {cost['lines']} lines"
    name = f"{group}/{rule['name']}"
    lines = [f"{name}: {rule['evaluations']} evaluations of up to {each}"]
    if rule["failed"]:
        lines.append(f"  failed {rule['failed']} times: {rule['lastError'].strip()}")
    if rule["type"] == "recording":
        return [*lines, f"  recorded {rule['series']} series"]
    lines.append(f"  fired {rule['fired']} times, {rule['pendingOnly']} only pending")
    for alert in rule["alerts"]:
        labels = ", ".join(f'{k}="{v}"' for k, v in alert["labels"].items())
        until = alert["resolvedAt"] or "still"
        lines.append(f"  {alert['firedAt']} - {until} {{{labels}}}")
    return lines


def groups_in(files: Sequence[Path]) -> Groups:
    """Return the groups in the files, which may also be output of `loki-py rules get`.

    If a file declares no namespace, the file name without its extension is used.

    Raises: ConfigInvalid if a file is invalid, or two files have the same group.
    """
    from loki_py.ruler.validation import check_groups  # noqa: PLC0415  # slow to import

    found: dict[Place, RuleGroup] = {}
    for path in files:
        try:
            read = read_named(read_text(path), namespace=path.stem)
            for _, same in groupby(read, key=attrgetter("namespace")):
                check_groups([each.group for each in same])
        except ValidationFailed as error:
            raise ConfigInvalid(f"{path}: {error}") from None
        for place, group in ((each.place, each.group) for each in read):
            if place in found:
                raise ConfigInvalid(
                    f"{path}: {'/'.join(place)} is also in another file"
                )
            found[place] = group
    return found


def _differences(
    client: Connections, files: Sequence[Path], namespaces: str = ""
) -> Sequence[Change]:
    """Return the groups that differ between the files and the server, sorted.

    If `namespaces` is not empty, only groups in those namespaces are compared.
    """
    local, remote = groups_in(files), _groups_at(client)
    names = {name.strip() for name in namespaces.split(",")} - {""}
    return [
        (place, remote.get(place), local.get(place))
        for place in sorted({*local, *remote})
        if remote.get(place) != local.get(place) and (not names or place[0] in names)
    ]


def _apply(client: Connections, changes: Sequence[Change]) -> None:
    for (namespace, name), before, after in changes:
        if after is None:
            client.request("DELETE", _path_of(namespace, name))
            _show(f"deleted {namespace}/{name}")
        else:
            client.post(_path_of(namespace), print_group(after).encode(), _YAML)
            _show(f"{'changed' if before else 'created'} {namespace}/{name}")
    if not changes:
        print("Nothing to change.")


def _groups_at(client: Connections) -> Groups:
    try:
        text = client.get(PATH).decode()
    except RequestFailed as error:
        if error.status == 404:
            return {}
        raise
    return {each.place: each.group for each in read_namespaces(text)}


def _path_of(namespace: str, group: str = "") -> str:
    # Escape twice, because Loki unescapes names twice to allow slashes in them.
    names = [
        quote(quote(name, safe=""), safe="") for name in (namespace, group) if name
    ]
    return "/".join([PATH, *names])


def _show(line: str) -> None:
    print(shown(line))


app = group_of(
    "List, load, compare, check and test rules.",
    list=list_groups,
    test=try_file,
    **{each.__name__: each for each in (get, load, sync, diff, delete, lint)},
)
