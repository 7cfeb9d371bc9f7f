"""Extend FastAPI's OpenAPI document with tenants, tokens and the push routes."""

import warnings
from typing import Any

from fastapi import FastAPI

from loki_py.api.auth.gates import Access
from loki_py.api.http.responses import METHODS
from loki_py.api.push.backfill import BACKFILL_ROUTES
from loki_py.api.push.handler import PUSH_ROUTES
from loki_py.api.push.lines import LINES_ROUTES
from loki_py.api.push.lines_parameters import LinesParameters
from loki_py.api.push.otlp import OTLP_ROUTES
from loki_py.api.route import REFUSALS, LokiRoute
from loki_py.model.partial_responses import PARAMETER


class LokiApi(FastAPI):
    """The FastAPI application with all `LokiRoute`s; push requests never reach it."""

    push_paths: tuple[str, ...] = ()

    def openapi(self) -> dict[str, Any]:
        """Return the OpenAPI document, which is built once."""
        if self.openapi_schema is None:
            with warnings.catch_warnings():
                # FastAPI gives all methods of a route one id; `_completed` fixes that.
                warnings.filterwarnings("ignore", "Duplicate Operation ID")
                document = super().openapi()
            self.openapi_schema = _completed(document, self)
        return self.openapi_schema


def _completed(document: dict[str, Any], api: LokiApi) -> dict[str, Any]:
    paths = document.setdefault("paths", {})
    for route in api.routes:
        if not isinstance(route, LokiRoute) or not route.include_in_schema:
            continue
        operations = paths[route.path_format]
        operations.pop("head", None)  # the same as GET
        for method in route.methods - {"HEAD"}:
            operation = operations[method.lower()]
            operation["operationId"] = f"{method.lower()}_{route.gate.name}"
            if route.gate.access is not Access.OPEN:
                operation["security"] = _security_of(route.gate.access)
            if route.may_be_partial:
                operation.setdefault("parameters", []).append(_PARTIAL)
            if route.gate.has_tenant:
                operation.setdefault("parameters", []).append(_TENANT)
    in_order = [method.lower() for method in METHODS]
    document["paths"] = {path: _write_of(path) for path in api.push_paths} | {
        path: dict(sorted(each.items(), key=lambda pair: in_order.index(pair[0])))
        for path, each in paths.items()
    }
    document.setdefault("components", {})["securitySchemes"] = _SCHEMES
    return document


def _security_of(access: Access) -> list[dict[str, list[str]]]:
    """Return the security alternatives: none (security off), or a scoped token."""
    scopes = [] if access is Access.KNOWN else [access.value]
    return [{}, {"token": scopes}, {"password": scopes}]


def _write_of(path: str) -> dict[str, Any]:
    if path in LINES_ROUTES:
        return _lines_of(path)
    if path not in BACKFILL_ROUTES:
        return _push_of(path)
    push = _push_of(next(iter(PUSH_ROUTES)))["post"]
    stored = {
        "description": "Counts of entries: `stored`, `refused` and `hidden`; `errors`.",
        "content": {"application/json": {"schema": {"type": "object"}}},
    }
    verbatim = {
        "name": "verbatim",
        "in": "query",
        "description": "`true`: add no `service_name`, level or field. Default: false.",
        "schema": {"type": "boolean"},
    }
    operation = push | {
        "operationId": f"post_{BACKFILL_ROUTES[path]}",
        "summary": "Backfill",
        "description": "Store entries of any age and order, at low priority.",
        "parameters": [*push.get("parameters", ()), verbatim],
        "security": _security_of(Access.ADMIN),
        "responses": {"200": stored, **{str(s): text for s, text in REFUSALS.items()}},
    }
    return {"post": operation}


def _lines_of(path: str) -> dict[str, Any]:
    push = _push_of(next(iter(PUSH_ROUTES)))["post"]
    parameters = [
        {
            "name": name,
            "in": "query",
            "description": each.pop("description"),
            "schema": each,
        }
        for name, each in LinesParameters.model_json_schema()["properties"].items()
    ]
    warned = {
        "description": "Every entry is on disk, but there are `warnings`.",
        "content": {"application/json": {"schema": {"type": "object"}}},
    }
    operation = push | {
        "operationId": f"post_{LINES_ROUTES[path]}",
        "summary": "Lines",
        "description": "Store text, logfmt or JSON lines.",
        "parameters": [*push["parameters"], *parameters],
        "requestBody": {"content": {"text/plain": {"schema": {"type": "string"}}}},
        "responses": {"200": warned, **push["responses"]},
    }
    return {"post": operation}


def _push_of(path: str) -> dict[str, Any]:
    is_otlp = path in OTLP_ROUTES
    name = OTLP_ROUTES[path] if is_otlp else PUSH_ROUTES[path]
    content = {
        "application/json": {"schema": _OTLP_SCHEMA if is_otlp else _PUSH_SCHEMA},
        "application/x-protobuf": {"schema": {"format": "binary"}},
    }
    operation = {
        "operationId": f"post_{name}",
        "summary": "Push",
        "description": "Store OTLP logs." if is_otlp else "Store entries of streams.",
        "tags": ["logs"],
        "security": _security_of(Access.WRITE),
        "parameters": [_TENANT],
        "requestBody": {"required": True, "content": content},
        "responses": {
            "204": {"description": "Every entry is on disk."},
            **{str(status): refusal for status, refusal in REFUSALS.items()},
        },
    }
    return {"post": operation}


_TENANT = {
    "name": "X-Scope-OrgID",
    "in": "header",
    "description": "The tenant; ignored if tenancy is off.",
    "schema": {"type": "string", "pattern": r"^[a-zA-Z0-9!_*'()-]{1,150}$"},
}
_PARTIAL = {
    "name": PARAMETER,
    "in": "query",
    "description": "`true`: if entries are lost, or too many ingesters are absent, "
    "return the rest with a warning. Default: the tenant's limit of this name.",
    "schema": {"type": "boolean"},
}
_SCHEMES = {
    "token": {"type": "http", "scheme": "bearer"},
    "password": {
        "type": "http",
        "scheme": "basic",
        "description": "The token is the password.",
    },
}
_VALUES = {
    "type": "array",
    "description": "[nanoseconds, line, structured metadata]",
    "items": {"type": "array", "minItems": 2, "maxItems": 3},
}
_STREAM = {
    "type": "object",
    "required": ["stream", "values"],
    "properties": {
        "stream": {"type": "object", "additionalProperties": {"type": "string"}},
        "values": _VALUES,
    },
}
_PUSH_SCHEMA = {
    "type": "object",
    "required": ["streams"],
    "properties": {"streams": {"type": "array", "items": _STREAM}},
}
_OTLP_SCHEMA = {
    "type": "object",
    "properties": {"resourceLogs": {"type": "array", "items": {"type": "object"}}},
}
