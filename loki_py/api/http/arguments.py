"""Call a route function with the arguments that its signature declares to FastAPI.

FastAPI examines each parameter again for each request, which is a fifth of the work for
a dashboard's panel. This does it once, for signatures that have only the request,
asynchronous dependencies, and single query parameters with defaults.
"""

from collections.abc import Awaitable, Callable
from typing import Any, get_args, get_type_hints

from fastapi import params
from pydantic import TypeAdapter, ValidationError

from loki_py.api.http.requests import LokiRequest
from loki_py.errors import ValidationFailed

Bound = Callable[[Any], Awaitable[Any]]


def bound(function: Callable[..., Awaitable[Any]]) -> Bound:
    """Return a function of only the request. It raises ValidationFailed."""
    requests = []
    dependencies = {}
    validators = {}
    hints = get_type_hints(function, include_extras=True)
    del hints["return"]
    for name, hint in hints.items():
        *_, source = get_args(hint) or (hint,)
        if source is LokiRequest:
            requests.append(name)
        elif isinstance(source, params.Depends) and source.dependency:
            dependencies[name] = bound(source.dependency)
        else:
            assert isinstance(source, params.Query), name
            validators[name] = TypeAdapter(hint).validate_python

    async def call(request: LokiRequest) -> Any:
        arguments: dict[str, Any] = dict.fromkeys(requests, request)
        for name, dependency in dependencies.items():
            arguments[name] = await dependency(request)
        given = request.query_params
        for name in filter(given.keys().__contains__, validators):
            try:
                arguments[name] = validators[name](given[name])
            except ValidationError as error:
                raise ValidationFailed(f"{name}: {error.errors()[0]['msg']}") from None
        return await function(**arguments)

    return call
