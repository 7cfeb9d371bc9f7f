"""Construct the service that notifies all processes of a change for a tenant."""

from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING

from loki_py.app.base import Base
from loki_py.ring.kv.notifications import Notifications

if TYPE_CHECKING:
    from loki_py.app.member.cluster import Cluster


def notifications_of(
    base: Base,
    cluster: Cluster | None,
    topic: str,
    *,
    changed: Callable[[str], None],
    all_changed: Callable[[], None],
) -> tuple[Mapping[str, Notifications], Callable[[str], Awaitable[None]]]:
    """Return services to start, and a function to call `changed` in every process."""

    async def notify_this_process(tenant: str) -> None:
        changed(tenant)

    if cluster is None:
        return {}, notify_this_process
    key = f"{base.config.common.ring.kvstore.prefix}{topic}s"
    notifications = Notifications(
        cluster.rings.kv, key, changed=changed, all_changed=all_changed
    )
    return {f"{topic}-news": notifications}, notifications.notify
