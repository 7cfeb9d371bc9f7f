"""Conditions on lines, and the LogQL stages that keep or drop those lines."""

from collections.abc import Collection, Iterator
from dataclasses import dataclass
from typing import Literal

from loki_py.analysis.patterns.grouping import pattern_of
from loki_py.logql.exec.frame import LINE
from loki_py.logql.messages.keys import ERROR_MARK
from loki_py.logql.messages.masking import REST_MARK
from loki_py.logql.messages.templates import ANY_MARK, printed, regex_of
from loki_py.logql.printer import writable_label
from loki_py.logql.stages.pattern_filter import MESSAGE
from loki_py.model.labels import quote

Operator = Literal["=", "=~", ">", "<", "|>"]


@dataclass(frozen=True, slots=True)
class Condition:
    """A test of a field, or of the line's message if `name` is empty.

    Attributes:
        operand: a string, a regex, a LogQL number, or for `|>` a template.
        parsers: the parsers that the query needs to extract the field.
        title: what users see instead of `name`, if the name means nothing to them.
        message: for a number in a message, the template of that message.
        error: the template of the line's error; "" if it has none, and None for any.
        other_errors: templates that the error must not have.
    """

    name: str
    operator: Operator
    operand: str
    parsers: Collection[str] = ()
    title: str = ""
    message: str = ""
    error: str | None = None
    other_errors: tuple[str, ...] = ()

    @property
    def value(self) -> str:
        """The operand as users see it."""
        if self.error:
            message = pattern_of(self.operand.removesuffix(REST_MARK)).rstrip(": ")
            return ": ".join(filter(None, [message, pattern_of(self.error)]))
        return pattern_of(self.operand) if self.operator == "|>" else self.operand

    @property
    def is_numeric(self) -> bool:
        return self.operator in {">", "<"}

    @property
    def is_exception(self) -> bool:
        """Whether the template is that of an exception, anywhere in a line."""
        return self.operator == "|>" and self.operand.startswith(ANY_MARK)

    def tests(self, *, negated: bool) -> Iterator[str]:
        """Yield the label filters that must all pass; negated, one of them must.

        A negated filter also passes lines without the field.
        """
        if self.message:
            yield _pattern_test(MESSAGE, self.message, negated=negated)
        if self.name:
            yield self._field_test(negated=negated)
        elif self.error is None:
            yield _pattern_test(MESSAGE, self.operand, negated=negated)
        else:
            key, *others = map(self._key_with, (self.error, *self.other_errors))
            yield _pattern_test(LINE, key, negated=negated)
            if others:
                yield _pattern_test(LINE, *others, negated=not negated)

    def _key_with(self, error: str) -> str:
        return self.operand + ERROR_MARK + error if error else self.operand

    def _field_test(self, *, negated: bool) -> str:
        name, operand = writable_label(self.name)[0], self.operand
        if self.is_numeric and negated:
            opposite = "<=" if self.operator == ">" else ">="
            return f'{name}="" or {name}{opposite}{operand}'
        if self.is_numeric:
            # A comparison also passes what is no number, but marks it.
            return f'{name}{self.operator}{operand} | __error__!="LabelFilterErr"'
        if self.operator == "|>":
            return _pattern_test(name, operand, negated=negated)
        if self.operator == "=":
            return f"{name}{'!=' if negated else '='}{quote(operand)}"
        return f"{name}{'!~' if negated else '=~'}{raw_string(operand)}"


def parser_stages(parsers: Collection[str]) -> str:
    """Return LogQL stages that run the parsers, and drop their error labels."""
    stages = [f"| {parser}" for parser in sorted(parsers)]
    return " ".join([*stages, "| drop __error__, __error_details__"]) if stages else ""


def filter_of(*conditions: Condition, negated: bool = False) -> str:
    """Return stages that keep the lines meeting all conditions (negated: all others).

    An exception cannot be combined with others.
    """
    if conditions[0].is_exception:
        [condition] = conditions
        # Directly after `| drop name`, a `!~` would be a part of that stage.
        operator = '|= "" !~' if negated else "|~"
        return f"{operator} {raw_string(regex_of(condition.operand))}"
    parsers = {parser for each in conditions for parser in each.parsers}
    tests = [test for each in conditions for test in each.tests(negated=negated)]
    joined = (" or " if negated else " | ").join(tests)
    copies = (writable_label(each.name)[1] for each in conditions)
    return " ".join(filter(None, [parser_stages(parsers), *copies, f"| {joined}"]))


def raw_string(text: str) -> str:
    """Return a LogQL string, without escapes if that is possible."""
    return f"`{text}`" if "`" not in text and text.isprintable() else quote(text)


def _pattern_test(name: str, *templates: str, negated: bool) -> str:
    arguments = ", ".join(raw_string(printed(each)) for each in templates)
    return f"{name}{'!=' if negated else '='}pattern({arguments})"
