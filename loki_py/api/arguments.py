"""Call the function of a route with less work per request than FastAPI needs.

FastAPI resolves every argument anew for each request, which takes a quarter of a small
query's time. If a function takes only URL parameters, the request and `async`
dependencies of these, we resolve them once, when the route is made.
"""

import inspect
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple, get_origin

from fastapi.dependencies.models import Dependant
from fastapi.exceptions import RequestValidationError
from starlette.requests import Request
from starlette.responses import Response

_ONLY_FASTAPI = (
    "header_params",
    "cookie_params",
    "body_params",
    "websocket_param_name",
    "http_connection_param_name",
    "response_param_name",
    "background_tasks_param_name",
    "security_scopes_param_name",
)
"""What FastAPI can give to a function, and this module cannot."""


class _Parameter(NamedTuple):
    """One value of the URL or of a form.

    Attributes:
        name: of the argument.
        alias: of the parameter.
        field: FastAPI's validator; None if every text is valid.
    """

    name: str
    alias: str
    default: Any
    field: Any
    is_list: bool = False

    def value_in(self, given: Any) -> Any:
        """Return the value; raise RequestValidationError where it is not valid."""
        if self.is_list:
            return given.getlist(self.alias) or self.default
        text = given.get(self.alias)
        if text is None:
            return self.default
        if self.field is None:
            return text
        value, errors = self.field.validate(text, loc=(self.alias,))
        if errors:
            raise RequestValidationError(errors)
        return value


@dataclass(frozen=True, slots=True)
class Call:
    """A function and where its arguments come from.

    Attributes:
        needs: the calls whose results are arguments, in order, by name.
        request_name: the argument that is the request; "" if none is.
    """

    function: Callable[..., Awaitable[Any]]
    needs: Sequence[tuple[str, "Call"]]
    in_path: Sequence[_Parameter]
    in_query: Sequence[_Parameter]
    request_name: str

    async def __call__(self, request: Request) -> Any:
        """Call the function with the arguments from a request.

        Raises: RequestValidationError, and what the functions raise.
        """
        found: dict[str, Any] = {}
        for name, call in self.needs:
            found[name] = await call(request)
        found.pop("", None)  # dependencies of a router have no name
        for parameter in self.in_path:
            found[parameter.name] = parameter.value_in(request.path_params)
        for parameter in self.in_query:
            found[parameter.name] = parameter.value_in(request.query_params)
        if self.request_name:
            found[self.request_name] = request
        return await self.function(**found)


def simple_call(dependant: Dependant) -> Call | None:
    """Return how to call a route's function; None if FastAPI has to do it."""
    assert dependant.call is not None
    answer = inspect.signature(dependant.call).return_annotation
    if not (inspect.isclass(answer) and issubclass(answer, Response)):
        return None
    try:
        call = _call_of(dependant)
    except _NotSimple:
        return None
    functions = _functions_of(call)
    # FastAPI calls a function once a request, however many need it.
    return call if len(functions) == len(set(functions)) else None


def _functions_of(call: Call) -> list[Callable[..., Any]]:
    below = [each for _, need in call.needs for each in _functions_of(need)]
    return [call.function, *below]


class _NotSimple(Exception):
    """Only FastAPI can find the arguments."""


def _call_of(dependant: Dependant) -> Call:
    function = dependant.call
    if function is None or not inspect.iscoroutinefunction(function):
        raise _NotSimple
    if any(getattr(dependant, name) for name in _ONLY_FASTAPI):
        raise _NotSimple
    return Call(
        function,
        needs=[(each.name or "", _call_of(each)) for each in dependant.dependencies],
        in_path=[_parameter_of(field) for field in dependant.path_params],
        in_query=[_parameter_of(field) for field in dependant.query_params],
        request_name=dependant.request_param_name or "",
    )


def _parameter_of(field: Any) -> _Parameter:
    about = field.field_info
    alias = field.validation_alias or field.alias
    if about.annotation == Sequence[str] and not about.metadata:
        return _Parameter(field.name, alias, field.default, None, is_list=True)
    if about.annotation not in {str, int, bool} and (
        get_origin(about.annotation) is not Literal
    ):
        raise _NotSimple
    is_text = about.annotation is str and not about.metadata
    return _Parameter(field.name, alias, field.default, None if is_text else field)
