"""Prometheus-style relabelling: steps that change, keep or drop labels. Pure."""

import hashlib
from collections.abc import Sequence
from functools import lru_cache

import re2

from loki_py.config.ruler_schema import RelabelConfig
from loki_py.errors import ConfigInvalid
from loki_py.logql.literals import TextInvalid
from loki_py.logql.regexps import compile_regexp
from loki_py.logql.template.replacing import with_groups
from loki_py.model.labels import NAME_PATTERN
from loki_py.model.results import Labels

_REGEXPS_MAX = 1024


def relabelled(labels: Labels, steps: Sequence[RelabelConfig]) -> Labels | None:
    """Return the labels after all steps; None if one drops them.

    Raises: ConfigInvalid if a regular expression is invalid.
    """
    if not steps:
        return labels
    result = dict(labels)
    for step in steps:
        if not _apply(step, result):
            return None
    return tuple(sorted(pair for pair in result.items() if pair[1]))


def check_steps(steps: Sequence[RelabelConfig]) -> None:
    """Raise ConfigInvalid if a regular expression is invalid."""
    for step in steps:
        _compiled(step.regex)


def _apply(step: RelabelConfig, labels: dict[str, str]) -> bool:
    """Apply one step; return whether the labels are kept."""
    text = step.separator.join(labels.get(name, "") for name in step.source_labels)
    matches = _compiled(step.regex).fullmatch
    match step.action:
        case "keep" | "drop":
            return bool(matches(text)) == (step.action == "keep")
        case "keepequal" | "dropequal":
            is_equal = text == labels.get(step.target_label, "")
            return is_equal == (step.action == "keepequal")
        case "replace":
            found = matches(text)
            name = with_groups(step.target_label, found) if found else ""
            if NAME_PATTERN.fullmatch(name):
                labels[name] = with_groups(step.replacement, found)
        case "lowercase":
            labels[step.target_label] = text.lower()
        case "uppercase":
            labels[step.target_label] = text.upper()
        case "hashmod":
            digest = hashlib.md5(text.encode(), usedforsecurity=False).digest()
            number = int.from_bytes(digest[8:], "big") % max(step.modulus, 1)
            labels[step.target_label] = str(number)
        case _:
            _apply_to_names(step, labels)
    return True


def _apply_to_names(step: RelabelConfig, labels: dict[str, str]) -> None:
    """Apply a step that matches on label names."""
    for name in list(labels):
        found = _compiled(step.regex).fullmatch(name)
        if step.action == "labelmap":
            if found is not None:
                labels[with_groups(step.replacement, found)] = labels[name]
        elif (found is not None) == (step.action == "labeldrop"):
            del labels[name]


@lru_cache(maxsize=_REGEXPS_MAX)
def _compiled(pattern: str) -> re2._Regexp:
    try:
        return compile_regexp(f"(?s:{pattern})")
    except TextInvalid as error:
        raise ConfigInvalid(f"relabel_configs: {error}") from None
