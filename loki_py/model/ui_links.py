"""Links to the web UI, whose URL holds its whole state (`ui/state.js`)."""

from urllib.parse import urlencode

from loki_py.base.time_units import NS_PER_MS


def ui_link(base_url: str, start_ns: int, end_ns: int, **state: str) -> str:
    """Return the URL of a view of a time range; empty values are left out."""
    times = {"from": start_ns // NS_PER_MS, "to": -(-end_ns // NS_PER_MS)}
    given = {name: value for name, value in state.items() if value}
    return f"{base_url.rstrip('/')}/?{urlencode({**given, **times})}"
