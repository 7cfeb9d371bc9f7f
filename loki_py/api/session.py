"""The routes by which a browser logs in and out, with a token or at a provider."""

import asyncio
from html import escape
from typing import Annotated
from urllib.parse import urlencode

from fastapi import APIRouter, Query
from starlette.responses import HTMLResponse, RedirectResponse, Response

from loki_py.api.auth.access import Caller
from loki_py.api.auth.audit import AuditedCall
from loki_py.api.auth.cookies import (
    TOKEN_CHARS_MAX,
    attempt_cookies_of,
    attempt_in,
    cookie_of,
    ended_attempt_cookie_of,
    fits_cookie,
)
from loki_py.api.auth.gates import Access, Gate, PolicyUse
from loki_py.api.auth.login import ATTEMPT_S_MAX, Login, UserRefused
from loki_py.api.auth.rights import NOBODY, Principal
from loki_py.api.auth.tenants import only_value, parse_tenants
from loki_py.api.dependencies import Lake, TheStatus
from loki_py.api.http.pages import page_of
from loki_py.api.http.requests import LokiRequest
from loki_py.api.http.responses import EncodedResponse, data_response, json_response
from loki_py.api.route import LokiRoute
from loki_py.base.runtime.logs import logger_of
from loki_py.base.time_units import NS_PER_S
from loki_py.errors import AccessDenied, RequestRejected, ValidationFailed
from loki_py.storage.inventory import tenants_in

router = APIRouter(prefix="/session", route_class=LokiRoute)

_Text = Annotated[str, Query(description="Set by the identity provider.")]

_log = logger_of("login")


@router.get("")
async def reader(request: LokiRequest) -> EncodedResponse:
    """The caller's name and rights, and how to log in if that is needed."""
    context, headers = request.context, request.scope["headers"]
    try:
        principal = await context.principal_of(headers)
    except AccessDenied:
        principal = NOBODY
    login = context.login
    named = next((value for key, value in headers if key == b"x-scope-orgid"), b"")
    return json_response(
        {
            "needs_token": context.guard is not None,
            "needs_tenant": context.tenancy.enabled,
            "default_tenant": _default_tenant_of(request, principal),
            "login_url": f"{login.config.home}session/login" if login else "",
            "tenant": named.decode(errors="replace"),
            "name": "" if principal is NOBODY else principal.name,
            "roles": principal.roles,
            "tenants": sorted(principal.tenants_with("read") or principal.tenants),
            "scopes": sorted(principal.scopes),
            "selectors": _selectors_of(request),
        }
    )


@router.post("", status_code=204)
async def log_in(
    request: LokiRequest,
    token: Annotated[str, Query(description="A valid token, in a form.")] = "",
) -> Response:
    """Store a token in this browser, in a cookie that scripts cannot read."""
    context = request.context
    if context.guard is not None:
        if len(token) > TOKEN_CHARS_MAX:
            raise ValidationFailed(
                f"token has {len(token)} characters; a cookie holds {TOKEN_CHARS_MAX}"
            )
        if not fits_cookie(token):
            raise AccessDenied("a token is needed", status=401)
        await context.principal_of([(b"authorization", f"Bearer {token}".encode())])
    stored = token if fits_cookie(token) else ""
    return Response(status_code=204, headers={"set-cookie": cookie_of(stored)})


@router.delete("", status_code=204)
async def log_out() -> Response:
    """Delete the cookie with the token or login from this browser."""
    return Response(status_code=204, headers={"set-cookie": cookie_of("")})


@router.get("/tenants")
async def readable_tenants(
    request: LokiRequest, store: Lake, status: TheStatus
) -> EncodedResponse:
    """The tenants with stored data that the caller may read without selectors."""
    context, principal = request.context, request.caller.principal
    context.check_running()
    found: set[str] = set()
    # With `auth_enabled` and no tokens, only a proxy knows the caller's tenants.
    if context.guard or context.tenancy.is_optional:
        found = await status.tenants()
        found.update(await asyncio.to_thread(tenants_in, store))
    if context.guard:
        found = {one for one in found if principal.restrictions_on("read", one) == ()}
    elif found and (header := only_value(request.scope["headers"], b"x-scope-orgid")):
        found &= {*parse_tenants(header)}  # a proxy may have set it
    return data_response(sorted(found))


@router.get("/login", status_code=303)
async def begin_login(
    request: LokiRequest,
    return_to: Annotated[
        str, Query(description="The link of the web UI to open after the login.")
    ] = "",
) -> Response:
    """Send the browser to the identity provider; 404 without `security.login`."""
    login = _login_of(request)
    try:
        begun = await login.begin(return_to)
    except RequestRejected as error:
        return _failure_page(login, error)
    cookies = attempt_cookies_of(
        request.scope["headers"], begun.state, begun.attempt, age_s=ATTEMPT_S_MAX
    )
    return _with_cookies(RedirectResponse(begun.url, 303), *cookies)


@router.get("/callback", status_code=303)
async def finish_login(request: LokiRequest, state: _Text = "") -> Response:
    """Where the identity provider sends the browser back to."""
    login = _login_of(request)
    attempt = attempt_in(request.scope["headers"], state)
    ended = [ended_attempt_cookie_of(state)] if attempt else []
    try:
        done = await login.finish(request.parameters, attempt)
    except AccessDenied as error:
        if isinstance(error, UserRefused):
            request.caller = Caller(error.principal)  # for the audit log
        _log.info("login failed", reason=str(error))
        return _with_cookies(_failure_page(login, error), *ended)
    request.context.audit.note_login(
        AuditedCall(
            who=done.principal.name,
            issuer=done.principal.issuer,
            subject=done.principal.subject,
            client=request.client.host if request.client else "",
            method="GET",
            route="session_callback",
            query=urlencode([("role", name) for name in done.principal.roles]),
            status=303,
        )
    )
    session = cookie_of(done.token, age_s=-(-login.config.session_ns // NS_PER_S))
    return _with_cookies(RedirectResponse(done.link, 303), session, *ended)


def _default_tenant_of(request: LokiRequest, principal: Principal) -> str:
    """Return the tenant that the caller reads if the header is optional and omitted."""
    tenancy, guard = request.context.tenancy, request.context.guard
    if not tenancy.is_optional:
        return ""
    return (
        guard.default_tenant_of(principal, "read") if guard else tenancy.no_auth_tenant
    )


def _selectors_of(request: LokiRequest) -> list[str]:
    """Return the restrictions that a query with the same headers would have."""
    gate = Gate(Access.READ, accepts_several=True, policy_use=PolicyUse.FILTERS)
    try:
        policy = request.context.caller_of(request.scope["headers"], gate).policy
    except RequestRejected:
        return []
    return [str(each) for restrictions in policy.values() for each in restrictions]


def _login_of(request: LokiRequest) -> Login:
    if request.context.login is None:
        raise RequestRejected("security.login is not configured", status=404)
    request.context.check_running()
    return request.context.login


def _with_cookies(response: Response, *cookies: str) -> Response:
    for cookie in cookies:
        response.headers.append("set-cookie", cookie)
    return response


def _failure_page(login: Login, error: RequestRejected) -> Response:
    """Say why, and let the user try again; a redirect could loop."""
    body = (
        f"<p role=alert>{escape(str(error))}</p>"
        f'<p><a href="{escape(login.config.home)}">Back to the web UI</a></p>'
    )
    status = 403 if error.status == 401 else error.status  # 401 asks for a password
    return HTMLResponse(page_of("The login has failed", body), status)
