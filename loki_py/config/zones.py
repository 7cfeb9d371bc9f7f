"""Names of time zones in settings and parameters."""

from datetime import UTC, tzinfo
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

LOCAL = "Local"


def parse_zone(name: str) -> tzinfo | None:
    """Return the zone with this name, None for the machine's; raise ValueError."""
    zones: dict[str, tzinfo | None] = {LOCAL.lower(): None, "utc": UTC}
    if name.lower() in zones:
        return zones[name.lower()]
    try:
        return ZoneInfo(name)
    except ValueError, OSError, ZoneInfoNotFoundError:
        raise ValueError(
            f"{name!r} is not Local, UTC or a name such as Europe/Berlin"
        ) from None


def checked_zone(name: str) -> str:
    """Return the name if `parse_zone` accepts it."""
    parse_zone(name)
    return name
