"""Render a template for one entry, for tests and the naive evaluator."""

import time

from loki_py.logql.template.errors import TemplateError
from loki_py.logql.template.template import (
    TemplateInputs,
    compile_template,
    outcomes_of,
)
from loki_py.logql.template.utf8 import valid


def render_template(source, labels, line, timestamp_ns, *, name="line", now_ns=None):
    """Return a template's output for an entry, or raise its error."""
    tree = compile_template(source, name=name)
    columns = {name: [value] for name, value in labels.items()}
    entry = TemplateInputs(columns, [line], [timestamp_ns], now_ns or time.time_ns())
    ((_, made),) = outcomes_of(tree, tree.body, entry)
    if isinstance(made, TemplateError):
        raise made
    return valid(made[0])
