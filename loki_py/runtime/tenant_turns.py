"""The former name of `scheduler.FairSemaphore`, until its last user has moved."""

from loki_py.model.tenant_shares import Shares
from loki_py.runtime.scheduler import FairSemaphore


class TenantTurns(FairSemaphore):
    """See `FairSemaphore`."""

    turn = FairSemaphore.slot

    def __init__(self, shares: Shares) -> None:
        super().__init__(shares.total, each_max=shares.each_max)
