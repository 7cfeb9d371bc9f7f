"""Routes for the process itself: readiness, metrics, config, flush and log level."""

from typing import Annotated, get_args

import yaml
from fastapi import APIRouter, Query
from pydantic import BeforeValidator, WithJsonSchema
from starlette.responses import PlainTextResponse, Response

from loki_py.api.dependencies import Limits, Tenant, TheIngester, ThisProcess
from loki_py.api.http.requests import LokiRequest
from loki_py.api.http.responses import EncodedResponse, json_response
from loki_py.api.route import GET_POST, ActionRoute, LokiRoute
from loki_py.base.runtime.metrics import text_of
from loki_py.config.loader import Mode, print_config, printable
from loki_py.errors import ValidationFailed

_METRICS_TYPE = "text/plain; version=0.0.4; charset=utf-8"


router = APIRouter(route_class=LokiRoute)
actions = APIRouter(route_class=ActionRoute)


def parse_mode(text: str) -> str:
    if text not in get_args(Mode):
        raise ValidationFailed(f'unknown mode "{text}"; expected diff or defaults')
    return text


ShownMode = Annotated[
    Mode,
    BeforeValidator(parse_mode),
    WithJsonSchema({"type": "string", "enum": ["diff", "defaults"]}),
    Query(
        description="`diff`: only settings that differ from the default; `defaults`:"
        " the defaults. Without it: all effective settings."
    ),
]


@router.get("/ready")
async def ready(process: ThisProcess) -> PlainTextResponse:
    """200 if the process accepts requests, otherwise 503 with the reason."""
    return process.readiness()


@router.get("/metrics")
async def metrics(process: ThisProcess) -> Response:
    """Metrics in Prometheus' text format."""
    if process.with_workers:
        text = await process.with_workers()
    else:
        text = await text_of(process.registry)
    return Response(text, media_type=_METRICS_TYPE)


@router.get("/services")
async def services(process: ThisProcess) -> PlainTextResponse:
    """The state of each service, one per line."""
    states = process.lifecycle.states
    return PlainTextResponse("".join(f"{n} => {s.value}\n" for n, s in states.items()))


@router.get("/config")
async def config(process: ThisProcess, mode: ShownMode = "") -> PlainTextResponse:
    """The settings in force, as YAML; secrets are not shown."""
    return PlainTextResponse(print_config(process.config, mode=mode))


@router.get("/runtime_config")
async def runtime_config(overrides: Limits, mode: ShownMode = "") -> PlainTextResponse:
    """The limits of tenants with overrides."""
    defaults = overrides.defaults.to_mapping()
    shown = {} if mode == "defaults" else overrides.tenants
    limits = {name: each.to_mapping() for name, each in shown.items()}
    if mode == "diff":
        limits = {
            tenant: {k: v for k, v in own.items() if v != defaults[k]}
            for tenant, own in limits.items()
        }
    document = {"overrides": printable(limits)}
    return PlainTextResponse(yaml.safe_dump(document, sort_keys=False))


@router.get("/config/tenant/v1/limits")
async def tenant_limits(tenant: Tenant, overrides: Limits) -> PlainTextResponse:
    """All limits of the caller's tenant."""
    limits = printable(overrides.limits_of(tenant).to_mapping())
    return PlainTextResponse(
        yaml.safe_dump(limits, sort_keys=False, allow_unicode=True)
    )


@router.api_route("/log_level", methods=GET_POST)
async def log_level(
    request: LokiRequest,
    process: ThisProcess,
    wanted: Annotated[
        str,
        WithJsonSchema({"type": "string", "enum": ["debug", "info", "warn", "error"]}),
        Query(alias="log_level", description="The new level, in a POST."),
    ] = "",
) -> EncodedResponse:
    """The log level; a POST changes it until the process ends."""
    level = process.log_level
    if request.method != "POST":
        return json_response({"message": f"Current log level is {level.name}"})
    try:
        level.set(wanted)
    except ValueError as error:
        return json_response({"status": "failed", "message": str(error)}, 400)
    return json_response({"status": "success", "message": f"Log level set to {wanted}"})


@router.get("/loki/api/v1/status/buildinfo")
async def build_info(process: ThisProcess) -> EncodedResponse:
    """The version."""
    fields = dict.fromkeys(
        ("version", "revision", "branch", "buildUser", "buildDate", "goVersion"), ""
    )
    return json_response({**fields, "version": process.version})


@actions.api_route("/flush", methods=GET_POST, status_code=204)
async def flush(ingester: TheIngester) -> Response:
    """Flush everything to the object store; 204 when that is done."""
    await ingester.flush()
    return Response(status_code=204)
