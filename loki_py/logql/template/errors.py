"""The two ways a template fails."""

from loki_py.logql.literals import TextInvalid


class TemplateInvalid(ValueError):
    """Invalid template source; the message is Go's, with the position."""


class TemplateError(ValueError):
    """A template that failed on one entry; the message is Go's, with the position."""


class CallFailed(TextInvalid):
    """A function rejects its arguments."""
