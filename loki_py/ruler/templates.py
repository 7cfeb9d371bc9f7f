"""Expand an alert's templates with its series, value and context.

Templates run on the `line_format` engine, with its bounds on loops and sizes. Nothing
here does I/O; `query` runs the caller's callback on the thread that expands the
template.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from urllib.parse import urlsplit

from loki_py.base.time_units import NS_PER_MS
from loki_py.errors import LokiError
from loki_py.logql.template.errors import CallFailed, TemplateError, TemplateInvalid
from loki_py.logql.template.nodes import Tree
from loki_py.logql.template.parser import parse_template
from loki_py.logql.template.signatures import Signature
from loki_py.logql.template.template import Execution
from loki_py.logql.template.values import GoStruct, TextMap, Value
from loki_py.model.results import Labels
from loki_py.ruler.template_functions import ALERT_FUNCTIONS, SAMPLE

_VARIABLES = (
    "{{$labels := .Labels}}{{$externalLabels := .ExternalLabels}}"
    "{{$externalURL := .ExternalURL}}{{$value := .Value}}"
)
"""Prepended to each template, as in Prometheus; column numbers in errors count it."""

_DATA = (
    "struct { Labels map[string]string; ExternalLabels map[string]string; "
    "ExternalURL string; Value interface {} }"
)
_TREES_MAX = 4096
_NAMES = (*ALERT_FUNCTIONS, "query", "now", "externalURL", "pathPrefix")
_NAME_PREFIX = "__alert_"
"""Errors name a template by this prefix plus the name of its rule."""
QUERIES_MAX = 1_000
"""Maximum distinct queries that a rule's templates may run, across all its alerts."""

SERIES_MAX = 100_000
"""Maximum total series that the queries in a rule's templates may return."""

QueryVector = Callable[[str], Sequence[tuple[Labels, float]]]
"""Returns the series of a query's result; blocks. Raises: LokiError."""


def _no_query(text: str) -> Sequence[tuple[Labels, float]]:
    raise CallFailed(f"queries cannot be run here: {text}")


@dataclass(frozen=True, slots=True)
class TemplateContext:
    """The data available to templates besides their alert."""

    external_labels: Mapping[str, str] = field(default_factory=dict)
    external_url: str = ""
    run_query: QueryVector = _no_query


@dataclass(frozen=True, slots=True)
class TemplateExpander:
    """Expands the templates of one rule at one evaluation.

    Attributes:
        results: the result or error message of each query; a query runs once for all
            alerts.
    """

    rule: str
    context: TemplateContext
    at_ns: int
    results: dict[str, list[GoStruct] | str] = field(default_factory=dict)

    def expanded(
        self, templates: Mapping[str, str], labels: Labels, value: float
    ) -> dict[str, str]:
        """Return the expanded templates by name; a failure expands to its error."""
        if not any("{{" in text for text in templates.values()):
            return dict(templates)
        context = self.context
        data = GoStruct(
            _DATA,
            {
                "Labels": TextMap(labels),
                "ExternalLabels": TextMap(context.external_labels),
                "ExternalURL": context.external_url,
                "Value": value,
            },
        )
        functions = {
            **ALERT_FUNCTIONS,
            "query": Signature("s", self._cached_query),
            "now": Signature("", lambda: self.at_ns // NS_PER_MS / 1000),
            "externalURL": Signature("", lambda: context.external_url),
            "pathPrefix": Signature("", lambda: urlsplit(context.external_url).path),
        }
        return {
            name: self._expanded(text, data, functions)
            for name, text in templates.items()
        }

    def _cached_query(self, query: str) -> Value:
        if query not in self.results:
            if len(self.results) >= QUERIES_MAX:
                raise CallFailed(f"more than {QUERIES_MAX} queries")
            self.results[query] = self._run(query)
        found = self.results[query]
        if isinstance(found, str):
            raise CallFailed(found)
        return found

    def _run(self, query: str) -> list[GoStruct] | str:
        """Return the result of a query, or its error message."""
        try:
            found = self.context.run_query(query)
        except (LokiError, CallFailed) as error:
            return f"rule evaluation failed: {error}"
        known = (each for each in self.results.values() if isinstance(each, list))
        if len(found) + sum(map(len, known)) > SERIES_MAX:
            return f"queries find more than {SERIES_MAX} series"
        return [
            GoStruct(SAMPLE, {"Labels": TextMap(labels), "Value": value})
            for labels, value in found
        ]

    def _expanded(
        self, text: str, data: GoStruct, functions: Mapping[str, Signature]
    ) -> str:
        name = _NAME_PREFIX + self.rule
        try:
            return Execution(_parsed(text, name), functions).text(data)
        except TemplateInvalid as error:
            message = f"error parsing template {name}: {error}"
        except TemplateError as error:
            message = f"error executing template {name}: {error}"
        return f"<error expanding template: {message}>"


def check_template(text: str, *, rule: str) -> None:
    """Raise TemplateInvalid if the text is not a valid template."""
    _parsed(text, _NAME_PREFIX + rule)


@lru_cache(maxsize=_TREES_MAX)
def _parsed(text: str, name: str) -> Tree:
    return parse_template(_VARIABLES + text, name=name, functions=_NAMES)
