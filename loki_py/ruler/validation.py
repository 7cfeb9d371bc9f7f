"""Validate rule groups, with Loki's error messages. Pure."""

import re
from collections.abc import Iterator, Sequence

from loki_py.config.limits import Limits
from loki_py.errors import QueryInvalid, ValidationFailed
from loki_py.logql.parser import parse
from loki_py.logql.template.errors import TemplateInvalid
from loki_py.model.labels import NAME_PATTERN, quote
from loki_py.ruler.groups import Rule, RuleGroup
from loki_py.ruler.templates import check_template

_SERIES_NAME = re.compile(r"[a-zA-Z_:][a-zA-Z0-9_:]*")


def check_groups(groups: Sequence[RuleGroup]) -> None:
    """Reject the groups of a file or request if any of them cannot be evaluated.

    Raises: ValidationFailed; the message has the first error of each rule.
    """
    errors = []
    names = set()
    for number, group in enumerate(groups):
        if not group.name:
            errors.append(f"group {number}: Groupname must not be empty")
        if group.name in names:
            errors.append(f'groupname: "{group.name}" is repeated in the same file')
        names.add(group.name)
        found = (next(_errors_of(rule, group.name), "") for rule in group.rules)
        errors += filter(None, found)
    if errors:
        raise ValidationFailed(", ".join(errors))


def _errors_of(rule: Rule, group: str) -> Iterator[str]:
    """Yield the validation errors of a rule, in Loki's order."""
    if rule.record and rule.alert:
        yield "only one of 'record' and 'alert' must be set"
    if not rule.name:
        yield "one of 'record' or 'alert' must be set"
    if not rule.expr:
        yield "field 'expr' must be set in rule"
    try:
        parse(rule.expr)
    except QueryInvalid as error:
        kind = "record" if rule.record else "alert"
        where = f"for {kind} '{rule.name}' in group '{group}'"
        yield f"could not parse expression {where}: {error}"
    if rule.record and (rule.annotations or rule.for_ns):
        key = "annotations" if rule.annotations else "for"
        yield f"invalid field '{key}' in recording rule"
    yield from _name_errors_of(rule)
    if rule.alert:
        yield from _template_errors_of(rule)


def _name_errors_of(rule: Rule) -> Iterator[str]:
    if rule.record and not _SERIES_NAME.fullmatch(rule.record):
        yield f"invalid recording rule name: {rule.record}"
    for name in rule.labels:
        if not NAME_PATTERN.fullmatch(name) or name == "__name__":
            yield f"invalid label name: {name}"
    for name in rule.annotations:
        if not NAME_PATTERN.fullmatch(name):
            yield f"invalid annotation name: {name}"


def _template_errors_of(rule: Rule) -> Iterator[str]:
    for what, templates in (("label", rule.labels), ("annotation", rule.annotations)):
        for name, text in templates.items():
            try:
                check_template(text, rule=rule.alert)
            except TemplateInvalid as error:
                yield f"{what} {quote(name)}: {error}"


def check_counts(group: RuleGroup, limits: Limits, *, groups_count: int) -> None:
    """Reject a group that exceeds the tenant's limit on rules or on groups.

    Args:
        groups_count: the tenant's number of groups, including this one.

    Raises: ValidationFailed.
    """
    for what, count, limit in (
        ("rules per rule group", len(group.rules), limits.rules_per_group_max),
        ("rule groups", groups_count, limits.rule_groups_max),
    ):
        if 0 < limit < count:
            raise ValidationFailed(
                f"per-user {what} limit (limit: {limit} actual: {count}) exceeded"
            )
