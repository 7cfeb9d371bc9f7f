"""Decide whether a request gets a partial response while entries are missing."""

from loki_py.api.http.requests import LokiRequest
from loki_py.errors import ValidationFailed
from loki_py.model.partial_responses import OFFER, PARAMETER
from loki_py.querier.sources.federation import SEPARATOR

ADVICE = f"With {OFFER}, a query returns the remaining entries."

_TRUE = {"1", "t", "T", "true", "True", "TRUE"}
_FALSE = {"0", "f", "F", "false", "False", "FALSE"}
"""The spellings that Go accepts."""


def allows_partial(request: LokiRequest) -> bool:
    """Return the request's choice, or else whether all its tenants' limits allow it.

    Raises: ValidationFailed.
    """
    text = request.parameters.get(PARAMETER)
    if not text:
        limits_of = request.backends.overrides.limits_of
        tenants = request.caller.tenant.split(SEPARATOR)
        is_allowed = all(limits_of(each).allow_partial_response for each in tenants)
        return is_allowed and not _is_alert(request)
    if text not in _TRUE and text not in _FALSE:
        raise ValidationFailed(f"{PARAMETER} is {text!r}; expected true or false")
    return text in _TRUE


def needs_advice(request: LokiRequest) -> bool:
    """Return whether an error should mention the parameter."""
    return not (request.parameters.get(PARAMETER) or _is_alert(request))


def _is_alert(request: LokiRequest) -> bool:
    """Return whether an alert rule of Grafana sent it; no one would see a warning."""
    return request.headers.get("fromalert") == "true"
