"""Print groups of rules as Loki does: YAML with the same order, quotes and indents.

Unset fields are omitted. Pure.
"""

import math
import re
from collections.abc import Iterable, Mapping
from functools import cmp_to_key
from string import digits
from typing import Any

import yaml
from yaml.emitter import ScalarAnalysis

from loki_py.logql.literals import print_prometheus_duration
from loki_py.ruler.groups import NamedGroup, Rule, RuleGroup

type Values = Mapping[str, Any]
"""What is printed: strings, integers, mappings and lists of mappings."""

_INDENT = 4
_ITEM_INDENT = 2
_DIGITS = re.compile("[0-9]*")
_DIGITS_MAX = 1_000

# Plain scalars that some version of YAML reads as another type than string.
_OTHER_TYPES = r"""(?x)
    ~ | null | Null | NULL | <<
    | true | True | TRUE | false | False | FALSE
    | y | Y | yes | Yes | YES | n | N | no | No | NO | on | On | ON | off | Off | OFF
    | [-+]? \.(inf | Inf | INF) | \.(nan | NaN | NAN)
    | [-+]? 0 ([xX][0-9a-fA-F_]+ | [oO][0-7_]+ | [bB][01_]+)
    | [-+]? ([0-9][0-9_]* (\.[0-9]*)? | \.[0-9]+) ([eE][-+]?[0-9]+)?
    | [-+]? [0-9][0-9_]* (:[0-5]?[0-9])+ (\.[0-9_]*)?
    | [0-9]{4} (-[0-9]{1,2}){2}
      ([Tt\ ] [0-9]{1,2} (:[0-9]{1,2}){2} (\.[0-9]+)? (Z | [-+][0-9]{2}:[0-9]{2})?)?
    """
_UNPRINTABLE = (
    "[^\t\n -~\xa0-\u2027\u202a-\ud7ff\ue000-\ufefe\uff00-\ufffd\U00010000-\U0010ffff]"
)


def print_namespaces(groups: Iterable[NamedGroup]) -> str:
    """Print groups as a YAML mapping from each namespace to its groups."""
    found: dict[str, list[Values]] = {}
    for each in groups:
        found.setdefault(each.namespace, []).append(_group_values(each.group))
    return _text_of(in_order(found)) if found else "{}\n"


def print_group(group: RuleGroup) -> str:
    return _text_of(_group_values(group))


def _group_values(group: RuleGroup) -> Values:
    values = {
        "interval": _duration(group.interval_ns),
        "query_offset": _duration(group.query_offset_ns),
        "limit": group.limit,
    }
    return {
        "name": group.name,
        **{key: value for key, value in values.items() if value},
        "rules": [_rule_values(rule) for rule in group.rules],
        **({"labels": in_order(group.labels)} if group.labels else {}),
    }


def _rule_values(rule: Rule) -> Values:
    values = {
        "record": rule.record,
        "alert": rule.alert,
        "expr": rule.expr,
        "for": _duration(rule.for_ns),
        "keep_firing_for": _duration(rule.keep_firing_for_ns),
        "labels": in_order(rule.labels),
        "annotations": in_order(rule.annotations),
    }
    return {key: value for key, value in values.items() if value or key == "expr"}


def _duration(duration_ns: int) -> str:
    return print_prometheus_duration(duration_ns) if duration_ns else ""


def _text_of(values: Values) -> str:
    return yaml.dump(
        dict(values),
        Dumper=_Dumper,
        indent=_INDENT,
        width=math.inf,
        allow_unicode=True,
        sort_keys=False,
    )


class _Dumper(yaml.SafeDumper):
    """Indents and quotes as Go's YAML library does."""

    def increase_indent(self, flow: bool = False, indentless: bool = False) -> None:  # noqa: ARG002, FBT001, FBT002
        outer, is_item = self.indent, self.sequence_context
        super().increase_indent(flow, indentless=False)
        if outer is not None:
            next_stop = (outer // _INDENT + 1) * _INDENT
            self.indent = outer + _ITEM_INDENT if is_item else next_stop

    def determine_block_hints(self, text: str) -> str:
        # libyaml needs the indent to be stated before a tab too, not only a space.
        hints: str = super().determine_block_hints(text.replace("\t", " "))
        step = (self.indent or 0) - (self.indents[-1] or 0)
        return hints.replace(str(_INDENT), str(step))

    def analyze_scalar(self, scalar: str) -> ScalarAnalysis:
        analysis: ScalarAnalysis = super().analyze_scalar(scalar)
        if "\t" in scalar:  # a tab must not rule out the block style (`|`)
            without_tabs = super().analyze_scalar(scalar.replace("\t", "x"))
            analysis.allow_block = without_tabs.allow_block
        return analysis

    def expect_document_end(self) -> None:
        super().expect_document_end()
        self.open_ended = False  # no `...` after a block that ends with blank lines

    def represent_str(self, data: str) -> yaml.ScalarNode:
        style = "|" if "\n" in data else None
        if (
            not data
            or re.search(_UNPRINTABLE, data)
            or re.fullmatch(_OTHER_TYPES, data)
        ):
            style = '"'
        return self.represent_scalar("tag:yaml.org,2002:str", data, style)


_Dumper.add_representer(str, _Dumper.represent_str)


def in_order(values: Mapping[str, Any]) -> Values:
    """Return a mapping with its keys in Loki's order, in which 9 comes before 10."""
    return {key: values[key] for key in sorted(values, key=cmp_to_key(_compared))}


def _compared(one: str, other: str) -> int:
    """Compare two keys as Go's YAML library sorts them; negative if `one` is first."""
    pairs = enumerate(zip(one, other, strict=False))
    place = next((place for place, (a, b) in pairs if a != b), None)
    if place is None:
        return len(one) - len(other)
    a, b = one[place], other[place]
    if a.isalpha() != b.isalpha():
        after_digit = one[:place][-1:].isdecimal()
        return -1 if a.isalpha() == after_digit else 1
    numbers = [] if a.isalpha() else [_number_at(text, place) for text in (one, other)]
    if numbers and numbers[0] != numbers[1]:
        return -1 if numbers[0] < numbers[1] else 1
    return ord(a) - ord(b)


def _number_at(text: str, place: int) -> tuple[int, int]:
    """Return the number that spans a position, and how many digits it has."""
    start = len(text[:place].rstrip(digits))
    found = _DIGITS.match(text, start)
    assert found is not None
    return int(found[0][:_DIGITS_MAX] or 0), len(found[0])
