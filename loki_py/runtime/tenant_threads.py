"""The former name of `scheduler.FairThreadPool`, until its last user has moved."""

from loki_py.runtime.scheduler import FairThreadPool as TenantThreads

__all__ = ["TenantThreads"]
