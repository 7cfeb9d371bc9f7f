"""Reference implementations of the pipeline stages, for one row at a time.

A stage returns False to drop the row.
"""

import re2
from fakes.templates import render_template
from naive.escapes import without_escapes
from naive.json_lines import ParseStopped, json_extracted, json_labels, packed_labels
from naive.logfmt_lines import logfmt_extracted, logfmt_labels
from naive.parsers import pattern_covers, pattern_labels, regexp_labels
from naive.values import duration_ns, has_address, matches, number, size_bytes

from loki_py.logql import ast
from loki_py.logql.template.errors import TemplateError

COMPARE = {
    "==": lambda a, b: a == b,
    "!=": lambda a, b: a != b,
    ">": lambda a, b: a > b,
    ">=": lambda a, b: a >= b,
    "<": lambda a, b: a < b,
    "<=": lambda a, b: a <= b,
}


def passes(row, stages, *, ahead=True):
    """Run the stages over a row; return whether it survives.

    Args:
        ahead: whether a parser tests the labels that it extracts against the label
            filters of the whole pipeline, without waiting for the filters' own stages.
    """
    return all(apply(row, stage, stages if ahead else ()) for stage in stages)


def apply(row, stage, stages):
    """Run one stage; a parser also applies `first_filters(stages)` early."""
    match stage:
        case ast.LineFilter():
            return line_passes(row.line, stage)
        case ast.LabelFilterStage():
            return label_passes(row, stage.filter)
        case ast.LineFormat():
            line_format(row, stage)
        case ast.LabelFormat():
            label_format(row, stage)
        case ast.Drop():
            for target in stage.targets:
                drop(row, target)
        case ast.Keep():
            keep(row, stage.targets)
        case ast.Decolorize():
            row.line = without_escapes(row.line)
        case _:
            return parse(row, stage, stages)
    return True


def line_passes(line, stage):
    hits = [term_hits(line, stage.op.value[1], term) for term in stage.terms]
    return not any(hits) if stage.op.is_negative else any(hits)


def term_hits(line, kind, term):
    if term.is_ip:
        return has_address(term.value, line)
    if kind == "=":
        return term.value in line
    if kind == "~":
        return re2.search(term.value, line) is not None
    return pattern_covers(line, term.value)


# --------------------------------------------------------------------- parsers


def parse(row, stage, stages):
    has_expressions = bool(getattr(stage, "extractions", ()))
    if has_expressions and row.is_complete():
        return True
    new, stopped = {}, None
    try:
        for name, value in labels_found(row, stage):
            final = row.name_for(name)
            if value is None and (final != name or name in row.parsed):
                continue
            if has_expressions or final not in row.parsed:
                new.setdefault(final, value or "")
    except ParseStopped as error:
        stopped = error
    for name, value in new.items():
        row.set(name, value)
    # Test each newly extracted label now, wherever its filter is in the pipeline.
    for name, test in first_filters(stages).items():
        if name in new and not has_expressions and not label_passes(row, test):
            return False
    # Loki stops parsing once it has all required labels, and misses later errors.
    keeps_parsing = (
        has_expressions or stage_is(stage, "Unpack") or not row.is_complete()
    )
    if stopped is not None and keeps_parsing:
        kind = "LogfmtParserErr" if stage_is(stage, "Logfmt") else "JSONParserErr"
        row.fail(kind, stopped.details)
        row.preserved = True
    return True


def stage_is(stage, word):
    return type(stage).__name__.startswith(word)


def labels_found(row, stage):
    match stage:
        case ast.JsonParser() if stage.extractions:
            return json_extracted(row.line, {e.name: e.path for e in stage.extractions})
        case ast.JsonParser():
            return json_labels(row.line, row.required or ())
        case ast.LogfmtParser() if stage.extractions:
            keys = {one.name: one.key for one in stage.extractions}
            return logfmt_extracted(row.line, keys, strict=stage.strict)
        case ast.LogfmtParser():
            return logfmt_labels(
                row.line, strict=stage.strict, keep_empty=stage.keep_empty
            )
        case ast.RegexpParser():
            return regexp_labels(row.line, stage.pattern)
        case ast.PatternParser():
            return pattern_labels(row.line, stage.pattern)
        case ast.UnpackParser():
            return unpacked(row)


def unpacked(row):
    """Return the string members and set the line to `_entry`, if there is one."""
    entry, labels = packed_labels(row.line)
    if entry is not None:
        row.line = entry
    return labels.items()


def first_filters(stages):
    """Return, for each label name, its first filter outside any `and` or `or`."""
    found = {}
    for stage in stages:
        if isinstance(stage, ast.LabelFilterStage):
            one = stage.filter
            if isinstance(one, ast.StringFilter):
                found.setdefault(one.matcher.name, one)
            elif not isinstance(one, ast.AndFilter | ast.OrFilter):
                found.setdefault(one.name, one)
    return found


# --------------------------------------------------------------- label filters


def label_passes(row, node):
    match node:
        case ast.AndFilter():
            left, right = label_passes(row, node.left), label_passes(row, node.right)
            return left and right
        case ast.OrFilter():
            return label_passes(row, node.left) or label_passes(row, node.right)
        case ast.StringFilter():
            return matches(node.matcher, row.get(node.matcher.name))
        case ast.IpFilter():
            return address_passes(row, node)
        case ast.NumberFilter():
            return number_passes(row, node, number, node.value)
        case ast.DurationFilter():
            return number_passes(row, node, duration_ns, node.value_ns)
        case ast.BytesFilter():
            return number_passes(row, node, size_bytes, node.value_bytes)


def number_passes(row, node, convert, bound):
    value = row.get(node.name)
    if value is None:
        return False
    converted = convert(value)
    if converted is None:
        if row.error is None:
            row.fail("LabelFilterErr", "")
        return True
    return COMPARE[node.op.value](converted, bound)


def address_passes(row, node):
    if row.error is not None:
        return True
    value = row.get(node.name)
    if value is None:
        return False
    return has_address(node.pattern, value) != node.is_negative


# ------------------------------------------------------------------ formatting


def line_format(row, stage):
    entry = row.labels(), row.line, row.entry.timestamp_ns
    try:
        row.line = render_template(stage.template, *entry)
    except TemplateError as error:
        row.fail("TemplateFormatErr", str(error))


def label_format(row, stage):
    """Rename and set labels.

    All templates of the stage see the labels as they were before its first template.
    """
    seen = None
    for one in stage.assignments:
        if isinstance(one, ast.LabelRename):
            rename(row, one.source, one.target)
            continue
        if seen is None:
            seen = row.labels()
        entry = seen, row.line, row.entry.timestamp_ns
        try:
            value = render_template(one.template, *entry, name="label")
        except TemplateError as error:
            row.fail("TemplateFormatErr", str(error))
        else:
            row.set(one.target, value)


def rename(row, source, target):
    value = None if source == "__error__" else row.get(source)
    if value is not None:
        row.set(target, value)
        row.remove(source)


def drop(row, target):
    if target.matcher and not matches(target.matcher, row.get(target.name)):
        return
    if target.name == "__error__":
        row.error = None
    elif target.name == "__error_details__":
        row.details = None
    else:
        row.remove(target.name)


def keep(row, targets):
    kept = {
        target.name
        for target in targets
        if not target.matcher or matches(target.matcher, row.get(target.name))
    }
    for name in {*row.stream, *row.metadata, *row.parsed} - kept:
        row.remove(name)
