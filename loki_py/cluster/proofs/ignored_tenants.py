"""Notice that clients name tenants although tenancy is off, which mixes their lines."""

from collections.abc import Callable
from dataclasses import dataclass

from loki_py.base.runtime.logs import logger_of
from loki_py.model.problems import Kind
from loki_py.model.tenants import TENANT_BYTES_MAX

NAMES_MAX = 2
"""Two different names prove the mistake, so no more are remembered."""

_log = logger_of("security")


@dataclass(slots=True)
class IgnoredTenants:
    """The names in `X-Scope-OrgID` that were ignored since the processes started.

    Attributes:
        tenant: the tenant that has all lines. A request that names it is not noted.
        own: the names that this process has seen.
        reported: those that the running members of its cluster have published.
        forward: in a worker, passes a new name to the main process, which logs it.
    """

    tenant: str
    own: tuple[str, ...] = ()
    reported: frozenset[str] = frozenset()
    forward: Callable[[str], None] | None = None

    def note(self, name: str) -> None:
        name = name[:TENANT_BYTES_MAX]
        if name in ("", self.tenant, *self.own) or len(self.own) >= NAMES_MAX:
            return
        if self.forward is not None:
            self.forward(name)
        elif not self.own:
            _log.warning(
                "X-Scope-OrgID is ignored, because tenancy is off",
                named=name,
                used=self.tenant,
                remedy="start with --tenants, or set tenants_enabled or auth_enabled",
            )
        self.own += (name,)

    def problem(self) -> str:
        """Return the cause for the status; "" unless different names were seen."""
        names = sorted(self.reported.union(self.own))
        if len(names) < NAMES_MAX:
            return ""
        return f"requests have named {names[0]!r} and {names[1]!r}, but {self._effect}"

    def warnings(self) -> tuple[str, ...]:
        """Return the warnings of queries; unlike the status, they name no tenant."""
        if not self.problem():
            return ()
        return (f"tenants are mixed: {self._effect}. {Kind.TENANTS_MIXED.remedy}",)

    @property
    def _effect(self) -> str:
        return f"X-Scope-OrgID is ignored, and all lines belong to {self.tenant!r}"
