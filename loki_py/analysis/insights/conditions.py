"""Conditions on lines, and the LogQL stages that keep or drop those lines."""

from collections.abc import Collection
from dataclasses import dataclass
from typing import Literal

from loki_py.analysis.patterns.messages import REST_MARK
from loki_py.analysis.patterns.templates import pattern_of, regex_of
from loki_py.logql.printer import writable_label
from loki_py.model.labels import quote

Operator = Literal["=", "=~", ">", "<", "|>"]

_LINE = "_line"


@dataclass(frozen=True, slots=True)
class Condition:
    """A test of a field, or of the line if `name` is empty.

    Attributes:
        operand: a string, a regex, a LogQL number, or for `|>` a template.
        parsers: the parsers that the query needs to extract the field.
        title: what users see instead of `name`, if the name means nothing to them.
        error: in a test of the line, a further one of the field with its error. The
            template of the message may then be empty.
        absent: for a message that other lines have with an error, the tests that
            those fields hold none.
    """

    name: str
    operator: Operator
    operand: str
    parsers: Collection[str] = ()
    title: str = ""
    error: "Condition | None" = None
    absent: tuple["Condition", ...] = ()

    @property
    def value(self) -> str:
        """The operand as users see it."""
        if self.error:
            message = pattern_of(self.operand.removesuffix(REST_MARK)).rstrip(": ")
            return ": ".join(filter(None, [message, self.error.value]))
        return pattern_of(self.operand) if self.operator == "|>" else self.operand

    @property
    def is_numeric(self) -> bool:
        return self.operator in {">", "<"}

    def expression(self, *, negated: bool) -> str:
        """Return the label filter; negated, it also passes lines without the field."""
        name, operand = writable_label(self.name)[0], self.operand
        if self.is_numeric and negated:
            opposite = "<=" if self.operator == ">" else ">="
            return f'{name}="" or {name}{opposite}{operand}'
        if self.is_numeric:
            # A comparison also passes what is no number, but marks it.
            return f'{name}{self.operator}{operand} | __error__!="LabelFilterErr"'
        if self.operator == "=":
            return f"{name}{'!=' if negated else '='}{quote(operand)}"
        regex = regex_of(operand) if self.operator == "|>" else operand
        return f"{name}{'!~' if negated else '=~'}{_raw(regex)}"


def parser_stages(parsers: Collection[str]) -> str:
    """Return LogQL stages that run the parsers, and drop their error labels."""
    stages = [f"| {parser}" for parser in sorted(parsers)]
    return " ".join([*stages, "| drop __error__, __error_details__"]) if stages else ""


def filter_of(*conditions: Condition, negated: bool = False) -> str:
    """Return stages that keep the lines meeting all conditions (negated: all others).

    A condition on the line itself cannot be combined with others.
    """
    if not conditions[0].name:
        [condition] = conditions
        return _pattern_filter(condition, negated=negated)
    parsers = {parser for each in conditions for parser in each.parsers}
    tests = [each.expression(negated=negated) for each in conditions]
    joined = (" or " if negated else " | ").join(tests)
    copies = (writable_label(each.name)[1] for each in conditions)
    return " ".join(filter(None, [parser_stages(parsers), *copies, f"| {joined}"]))


def _pattern_filter(pattern: Condition, *, negated: bool) -> str:
    template = pattern.operand
    tests = (pattern.error,) if pattern.error else pattern.absent
    if not tests:
        # Directly after `| drop name`, a `!~` would be a part of that stage.
        return ('|= "" !~ ' if negated else "|~ ") + message_regex(template)
    if not template:
        return filter_of(*tests, negated=negated)
    if not negated:
        return f"|~ {message_regex(template)} {filter_of(*tests)}"
    # LogQL's `or` joins only label filters, so a label has to hold the line.
    message = Condition(_LINE, "=~", f"(?s).*{_message_in_line(template)}.*")
    either = filter_of(*tests, message, negated=True)
    return f'| label_format {_LINE}="{{{{__line__}}}}" {either} | drop {_LINE}'


def message_regex(template: str) -> str:
    """Return the LogQL string of a regex that finds a template's message in a line."""
    return _raw(_message_in_line(template))


def _message_in_line(template: str) -> str:
    return f'(?:^|"){regex_of(template)}(?:"|$)'


def _raw(text: str) -> str:
    return f"`{text}`" if "`" not in text and text.isprintable() else quote(text)
