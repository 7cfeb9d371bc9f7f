"""The error of SQL, which can be imported without DuckDB."""

from loki_py.errors import LokiError


class SqlFailed(LokiError):
    """The statement is invalid, or DuckDB could not run it."""
