"""The former name of `scheduler.BackgroundJob`, until its last user has moved."""

from loki_py.runtime.scheduler import BackgroundJob as Background

__all__ = ["Background"]
