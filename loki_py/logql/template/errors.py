"""The two ways a template fails."""

from loki_py.logql.literals import TextInvalid


class TemplateInvalid(ValueError):
    """Source that is no template; the message is Go's, place included."""


class TemplateError(ValueError):
    """A template that failed on one entry; the message is Go's, place included."""


class CallFailed(TextInvalid):
    """A function refuses its arguments."""
