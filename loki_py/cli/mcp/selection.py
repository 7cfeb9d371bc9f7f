"""The arguments that all tools share: which lines, and in which time."""

import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Annotated

from pydantic import Field

from loki_py.base.time_units import NS_PER_MS, NS_PER_S
from loki_py.cli.times import parse_timestamp
from loki_py.client.client import ALL
from loki_py.config.units import parse_duration_ns
from loki_py.errors import ValidationFailed
from loki_py.logql import ast
from loki_py.logql.parser import parse
from loki_py.logql.printer import print_expr
from loki_py.model.labels import quote
from loki_py.model.levels import DETECTED_LEVEL, ERROR_LEVELS
from loki_py.model.matchers import Matcher, MatchType, literal_regex

ONLY_ERRORS = f"| {DETECTED_LEVEL}=~{quote(ERROR_LEVELS)}"


@dataclass(frozen=True, slots=True)
class Selection:
    """A log query over [start_ns, end_ns), in whole milliseconds."""

    query: str
    start_ns: int
    end_ns: int

    def steps(self, count: int) -> Iterator[Selection]:
        """Yield at most `count` parts, of whole seconds except for the last."""
        step_ns = -(-(self.end_ns - self.start_ns) // (count * NS_PER_S)) * NS_PER_S
        for start_ns in range(self.start_ns, self.end_ns, step_ns):
            yield Selection(self.query, start_ns, min(start_ns + step_ns, self.end_ns))


def selection_of(
    *,
    service: Annotated[str, Field(description="Only this service.")] = "",
    text: Annotated[
        str, Field(description="Only lines with this text, in any letter case.")
    ] = "",
    errors: Annotated[bool, Field(description="Only lines of error levels.")] = False,
    query: Annotated[
        str, Field(description='A LogQL log query: {app="a"} | json | status>=500')
    ] = "",
    start: Annotated[
        str, Field(description="RFC 3339, or a duration before `end`: 15m, 2h, 7d.")
    ] = "1h",
    end: Annotated[
        str, Field(description="RFC 3339, or a duration before now.")
    ] = "now",
) -> Selection:
    """Return the lines that meet all arguments. Raises: RequestRejected."""
    if query.strip() and "{" not in query:
        raise ValidationFailed(
            "query must be a log query in LogQL; use `text` for words"
        )
    parsed = parse(query.strip() or ALL)
    if not isinstance(parsed, ast.LogQuery):
        raise ValidationFailed("query must be a log query; the tool `count` aggregates")
    if service:
        others = parsed.matchers if query else ()
        own = Matcher("service_name", MatchType.EQUAL, service)
        parsed = replace(parsed, matchers=(*others, own))
    parts = [print_expr(parsed)]
    if text:
        parts.append(f"|~ {quote(f'(?i){literal_regex(text)}')}")
    if errors:
        parts.append(ONLY_ERRORS)
    end_ns = _time_of(end or "now", before_ns=time.time_ns())
    start_ns = _time_of(start or "1h", before_ns=end_ns)
    if not 0 <= start_ns < end_ns < 2**63:
        raise ValidationFailed("start must be before end, and both in 1970 to 2262")
    return Selection(" ".join(parts), start_ns, end_ns)


def _time_of(text: str, *, before_ns: int) -> int:
    if text.startswith("now"):
        text, before_ns = text.removeprefix("now") or "0s", time.time_ns()
    try:
        if text[-1] in "smhdw":
            time_ns = before_ns - parse_duration_ns(text.removeprefix("-"))
        else:
            time_ns = parse_timestamp(text)
    except ValueError, OverflowError:
        raise ValidationFailed(
            f"expected a time such as 2026-01-31T10:00:00Z or 15m, not {text!r}"
        ) from None
    return time_ns // NS_PER_MS * NS_PER_MS
