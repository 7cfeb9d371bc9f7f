"""Routes for rules: Loki's YAML API for rule groups, and Prometheus's status API."""

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Annotated, Any
from urllib.parse import unquote

from fastapi import APIRouter, Query
from starlette.responses import Response

from loki_py.api.admin.deletes import http_errors
from loki_py.api.admin.rule_status import alerts_shown, groups_shown, trial_shown
from loki_py.api.dependencies import Limits, Rules, Tenant, TheWebhooks, Trials
from loki_py.api.http.errors import TEXT_HEADERS
from loki_py.api.http.parameters import OrderedTimes
from loki_py.api.http.requests import LokiRequest, Parameters
from loki_py.api.query.encode import encode_json
from loki_py.api.route import LokiRoute, TextRoute
from loki_py.base.encoding.compression import check_body_bytes
from loki_py.errors import ValidationFailed
from loki_py.ruler.groups import NamedGroup
from loki_py.ruler.notifier import alertmanager_of
from loki_py.ruler.validation import check_groups
from loki_py.ruler.yaml_printing import print_group, print_namespaces
from loki_py.ruler.yaml_reading import RulesUnreadable, read_group, read_groups

GROUP_BYTES_MAX = 1 << 20
UNREADABLE = "unable to decoded rule group"
"""Loki's error message for an unparsable group; `loki-py rules lint` gives details."""
TEST_NAMESPACE = "test"
"""The namespace for dry runs of rule groups.

A group that is posted here with `start`, `end` or `since` is tested instead of stored.
Loki's clients never send these parameters, so their groups are stored as usual.
"""

router = APIRouter(route_class=LokiRoute)
changes = APIRouter(route_class=TextRoute)

trials = APIRouter(route_class=TextRoute)
"""Routes for dry runs; they are served even if changing rules by API is disabled."""

Labels = Annotated[
    str,
    Query(description="Only rules with one of these labels: `name:value,…`."),
]
Kind = Annotated[str, Query(description="`alert` or `record`: rules of this kind.")]
Files = Annotated[Sequence[str], Query(description="Only these namespaces.")]
Groups = Annotated[Sequence[str], Query(description="Only groups of these names.")]
Names = Annotated[Sequence[str], Query(description="Only rules of these names.")]


_TIMES = ("start", "end", "since")

_GROUP_SCHEMA = {
    "type": "object",
    "required": ["name"],
    "properties": {
        "name": {"type": "string"},
        "rules": {"type": "array", "items": {"type": "object"}},
    },
}
_GROUP = {
    "requestBody": {
        "required": True,
        "content": {"application/yaml": {"schema": _GROUP_SCHEMA}},
    }
}
"""The OpenAPI description of a request body that holds a rule group."""


def _with_legacy_path(
    route: Callable[..., Any], path: str, **options: Any
) -> Callable[..., Any]:
    """Return a decorator that registers a route at its current and legacy paths."""

    def decorate(function: Any) -> Any:
        route(f"/loki/api/v1/rules{path}", **options)(function)
        route(f"/api/prom/rules{path}", include_in_schema=False)(function)
        return function

    return decorate


@_with_legacy_path(router.get, "")
async def listed(tenant: Tenant, rules: Rules, labels: Labels = "") -> Response:
    """Groups of rules by their namespaces, as YAML."""
    with http_errors():
        return await _listing_of(await rules.list(tenant), labels)


@_with_legacy_path(router.get, "/{namespace}")
async def in_namespace(
    tenant: Tenant, rules: Rules, namespace: str, labels: Labels = ""
) -> Response:
    """The groups of a namespace; POST adds one or replaces it, DELETE removes all."""
    with http_errors():
        found = await rules.list(tenant, unquote(namespace))
        return await _listing_of(found, labels)


@_with_legacy_path(changes.post, "/{namespace}", status_code=202, openapi_extra=_GROUP)
async def put(
    request: LokiRequest,
    tenant: Tenant,
    rules: Rules,
    trials: Trials,
    times: OrderedTimes,
    namespace: str,
) -> Response:
    """Store a group of rules, replacing any group with the same name."""
    if namespace == TEST_NAMESPACE and not request.parameters.keys().isdisjoint(_TIMES):
        return await tried(request, tenant, trials, times)
    with http_errors():
        try:
            text = await _text_of(request)
            group = await asyncio.to_thread(read_group, text)
        except RulesUnreadable, UnicodeDecodeError:
            raise ValidationFailed(UNREADABLE) from None
        request.parameters = Parameters([("group", group.name)])  # for the audit log
        await rules.put(tenant, unquote(namespace), group)
    return _success(None, 202)


@_with_legacy_path(changes.delete, "/{namespace}", status_code=202)
async def delete_namespace(tenant: Tenant, rules: Rules, namespace: str) -> Response:
    """Delete all groups of a namespace."""
    with http_errors():
        await rules.delete_namespace(tenant, unquote(namespace))
    return _success(None, 202)


@_with_legacy_path(router.get, "/{namespace}/{group}")
async def one(tenant: Tenant, rules: Rules, namespace: str, group: str) -> Response:
    """A group of rules, as YAML; DELETE removes it."""
    with http_errors():
        found = await rules.get(tenant, unquote(namespace), unquote(group))
        return _yaml(print_group(found))


@_with_legacy_path(changes.delete, "/{namespace}/{group}", status_code=202)
async def delete(tenant: Tenant, rules: Rules, namespace: str, group: str) -> Response:
    """Delete a group, if it exists."""
    with http_errors():
        await rules.delete(tenant, unquote(namespace), unquote(group))
    return _success(None, 202)


@router.get("/prometheus/api/v1/rules")
async def statuses(
    tenant: Tenant,
    rules: Rules,
    type: Kind = "",  # noqa: A002  # as clients send it
    file: Files = (),
    rule_group: Groups = (),
    rule_name: Names = (),
) -> Response:
    """Rules with the results of their last evaluation, as Prometheus reports them."""
    kind = type.lower()
    if kind not in {"", "alert", "record"}:
        text = f'not supported value "{type}"'
        payload = {
            "status": "error",
            "data": None,
            "errorType": "bad_data",
            "error": text,
        }
        return Response(encode_json(payload), 400, dict(TEXT_HEADERS))
    found = await asyncio.to_thread(
        groups_shown,
        await rules.statuses(tenant),
        interval_ns=rules.interval_ns,
        kind=kind,
        namespaces=file,
        groups_named=rule_group,
        names=rule_name,
    )
    return _success({"groups": found})


@router.get("/prometheus/api/v1/alerts")
async def alerts(tenant: Tenant, rules: Rules) -> Response:
    """Alerts that are pending or firing, as Prometheus reports them."""
    return _success({"alerts": alerts_shown(await rules.statuses(tenant))})


@router.get("/loki/api/v1/alert_receivers")
async def receivers(tenant: Tenant, webhooks: TheWebhooks, limits: Limits) -> Response:
    """The names of the tenant's webhooks, and whether it has an Alertmanager."""
    names = webhooks.config.webhooks_of(tenant)
    failing = [name for name in names if name in webhooks.failing]
    url = alertmanager_of(webhooks.config, limits.limits_of(tenant)).alertmanager_url
    return _success({"webhooks": names, "failing": failing, "alertmanager": bool(url)})


@trials.post("/loki/api/v1/test_rules", openapi_extra=_GROUP)
async def tried(
    request: LokiRequest, tenant: Tenant, trials: Trials, times: OrderedTimes
) -> Response:
    """Report when groups of rules would have fired, and what their evaluations cost."""
    try:
        text = await _text_of(request)
    except UnicodeDecodeError:
        raise ValidationFailed("the body is not UTF-8") from None
    groups = await asyncio.to_thread(read_groups, text)
    await asyncio.to_thread(check_groups, groups)
    queries = (("query", rule.expr) for group in groups for rule in group.rules)
    request.parameters = Parameters(queries)  # for the audit log
    run = partial(trials.run, tenant, start_ns=times.start_ns, end_ns=times.end_ns)
    found = [trial_shown(group, await run(group)) for group in groups]
    return _success({"groups": found})


async def _text_of(request: LokiRequest) -> str:
    body = await request.body()
    check_body_bytes(len(body), bytes_max=GROUP_BYTES_MAX)
    return body.decode()


async def _listing_of(groups: Sequence[NamedGroup], labels: str) -> Response:
    """Return a YAML response with the groups, filtered by `labels`."""
    # Use a thread, because printing a thousand groups as YAML takes half a second.
    return _yaml(
        await asyncio.to_thread(print_namespaces, _filter_by_labels(labels, groups))
    )


def _filter_by_labels(
    labels: str, groups: Iterable[NamedGroup]
) -> Sequence[NamedGroup]:
    """Return the groups, reduced to the rules that have one of the labels."""
    if not labels:
        return list(groups)
    wanted = set()
    for pair in labels.split(","):
        name, colon, value = pair.partition(":")
        if not colon:
            raise ValidationFailed(f"labels: {pair!r} is not name:value")
        wanted.add((name, value))
    found = []
    for each in groups:
        rules = tuple(r for r in each.group.rules if wanted & set(r.labels.items()))
        if rules:
            group = replace(each.group, rules=rules)
            found.append(NamedGroup(each.namespace, group))
    return found


def _yaml(text: str) -> Response:
    return Response(text, headers={"content-type": "application/yaml"})


def _success(data: Mapping[str, Any] | None, status: int = 200) -> Response:
    payload = {"status": "success", "data": data, "errorType": "", "error": ""}
    return Response(encode_json(payload), status, media_type="application/json")
