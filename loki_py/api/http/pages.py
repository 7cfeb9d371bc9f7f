"""HTML for the status pages. Pure."""

from html import escape

_STYLE = (
    ":root{color-scheme:light dark}"
    "body{font:15px/1.5 system-ui,sans-serif;margin:2em auto;max-width:64em;"
    "padding:0 1em}"
    "table{border-collapse:collapse;width:100%}"
    "th,td{padding:.3em .8em .3em 0;text-align:left;border-bottom:1px solid #8884}"
    ".UNHEALTHY{background:#f003}.LEAVING,.JOINING,.PENDING{background:#fd03}"
    "p{max-width:46em}"
)


def page_of(title: str, body: str) -> str:
    """Wrap `body` in an HTML page; the caller must escape any user input in `body`."""
    return (
        "<!doctype html><html lang=en><head><meta charset=utf-8>"
        f"<title>{escape(title)}</title><style>{_STYLE}</style></head><body>"
        f"<h1>{escape(title)}</h1>{body}</body></html>"
    )
