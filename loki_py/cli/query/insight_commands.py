"""The commands `changes`, `patterns` and `top-values`."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Annotated, Any

import msgspec

from loki_py.cli.connection import Connection
from loki_py.cli.options import (
    Quiet,
    TimeOptions,
    argument,
    option,
    timestamp_of,
    zone_of,
)
from loki_py.cli.query.commands import LogQuery, check_output
from loki_py.cli.query.printing import EntryStyle
from loki_py.cli.query.runner import QueryRunner, print_lines
from loki_py.cli.terminal import say, shown, shown_json
from loki_py.client.connection import API, Params
from loki_py.model.levels import DETECTED_LEVEL, ERROR_LEVELS

TEXT_CHARS_MAX = 200

Item = Mapping[str, Any]
_Rows = Callable[[Item, str], Iterator[str]]
"""Formats one item of a response as lines.

The second argument marks figures: "~" if they are estimated from a sample, else "".
"""

_ESCAPES = str.maketrans({"\n": r"\n", "\r": r"\r", "\t": r"\t"})


@dataclass(frozen=True, slots=True)
class Sampling:
    """The options that `changes`, `patterns` and `top-values` share."""

    sample: Annotated[int, option("Lines in the sample.", min=1)] = 5_000
    output: Annotated[str, option("default or jsonl.", "--output", "-o")] = "default"
    quiet: Quiet = False

    def show(
        self, connection: Connection, route: str, params: Params, rows: _Rows
    ) -> None:
        """Print the items that a route returns, and the sample size on stderr."""
        check_output(self.output)
        runner = QueryRunner(connection.client(), EntryStyle(), self.quiet)
        params = [*params, ("sample", str(self.sample))]
        response = msgspec.json.decode(runner.get(f"{API}/insights/{route}", params))
        for warning in response.get("warnings", ()):
            say(f"warning: {warning}")
        data = response["data"]
        runner.note(_summary_of(data))
        if not data[route]:
            runner.note(f"no {route} found")
        if data.get("distinct", 0) > len(data[route]):
            runner.note(f"the {len(data[route])} most frequent of {data['distinct']:,}")
        for item in data[route]:
            if self.output == "jsonl":
                encoded = msgspec.json.encode({**item, "sampled": data["sampled"]})
                print(shown_json(encoded.decode()))
            else:
                print_lines(map(shown, rows(item, "~" if data["sampled"] else "")))
        for item in data.get("weaker", ()):
            runner.note(shown(f"weaker signal: {item['category']}: {_condition(item)}"))


def changes(
    logql: LogQuery,
    *,
    span: TimeOptions,
    baseline_from: Annotated[
        str, option("Start of the baseline. Default: 4 range lengths before its end.")
    ] = "",
    baseline_to: Annotated[
        str, option("End of the baseline. Default: the range's start.")
    ] = "",
    limit: Annotated[int, option("Maximum number of changes.", min=1)] = 10,
    sampling: Sampling,
    connection: Connection,
) -> None:
    """Rank new errors, stops, jumps and other changes from the time before."""
    params, zone = [*span.params(logql), ("limit", str(limit))], zone_of(span.timezone)
    for name, flag, text in (
        ("baseline_start", "--baseline-from", baseline_from),
        ("baseline_end", "--baseline-to", baseline_to),
    ):
        if text:
            params.append((name, str(timestamp_of(text, flag, zone))))
    sampling.show(connection, "changes", params, _change_rows)


def patterns(
    logql: LogQuery,
    *,
    span: TimeOptions,
    limit: Annotated[int, option("Maximum number of patterns.", min=1)] = 30,
    sampling: Sampling,
    connection: Connection,
) -> None:
    """List the most frequent patterns in the lines of a query."""
    params = [*span.params(logql), ("limit", str(limit))]
    sampling.show(connection, "patterns", params, _pattern_rows)


def top_values(
    logql: LogQuery,
    field: Annotated[str, argument("Only this field.")] = "",
    *,
    span: TimeOptions,
    limit: Annotated[int, option("Maximum number of values per field.", min=1)] = 5,
    field_limit: Annotated[int, option("Maximum number of fields.", min=1)] = 100,
    sampling: Sampling,
    connection: Connection,
) -> None:
    """List the fields in the lines of a query, with their most frequent values."""
    params = [*span.params(logql), ("limit", str(limit)), ("field", field)]
    params.append(("field_limit", str(field_limit)))
    sampling.show(connection, "fields", params, _field_rows)


def _summary_of(data: Item) -> str:
    if "baseline" in data:
        sides = map(_summary_of, (data["selection"], data["baseline"]))
        return "{}; baseline: {}".format(*sides)
    if data["sampled"]:
        return f"~{data['lines']:,} lines, from a sample of {data['sampleLines']:,}"
    return f"{data['lines']:,} lines"


def _row(item: Item, mark: str, text: str) -> str:
    lines, share = f"{mark}{item['lines']:,}", f"{mark}{item['share']:.1%}"
    return f"{lines:>11} {share:>7}  {text}"


def _one_line(text: str) -> str:
    cut = f"{text[:TEXT_CHARS_MAX]}…" if len(text) > TEXT_CHARS_MAX else text
    return cut.translate(_ESCAPES)


def _condition(item: Item) -> str:
    text = f"{item['name']} {item['operator']} " if item["name"] else ""
    return text + _one_line(item["value"])


def _change_rows(item: Item, mark: str) -> Iterator[str]:
    ratio = "new" if item["ratio"] is None else f"{mark}{item['ratio']:.1f}x"
    ratio = "stopped" if item["category"] == "stopped" else ratio
    mark = "" if item["exact"] else mark
    within = f" and {_condition(item['within'])}" if item["within"] else ""
    within = within.replace(f"{DETECTED_LEVEL} =~ {ERROR_LEVELS}", "an error level")
    yield _row(item, mark, f"{ratio:>8}  {_condition(item)}{within}")
    details = {
        "services": ", ".join(item["services"]),
        "category": f"{item['category']}; {item['expectedLines']:,.0f} lines expected",
        "also": "; ".join(map(_condition, item["related"])),
        "filter": item["filter"],
    }
    yield from (f"{name:>29}: {text}" for name, text in details.items() if text)


def _pattern_rows(item: Item, mark: str) -> Iterator[str]:
    yield _row(item, mark, _one_line(item["pattern"]))


def _field_rows(item: Item, mark: str) -> Iterator[str]:
    facts = [item["source"], f"{item['distinct']:,}{'+' if mark else ''} distinct"]
    unit = {"duration": "s", "bytes": "B"}.get(item["type"], "")
    percentiles = item["percentiles"] or {}
    facts += [f"{name} {mark}{n:.10g}{unit}" for name, n in percentiles.items()]
    yield f"{item['name']} ({', '.join(facts)})"
    yield from (_row(each, mark, _one_line(each["value"])) for each in item["values"])
