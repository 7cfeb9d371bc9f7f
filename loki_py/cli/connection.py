"""The connection to the server: its options, and the client built from them."""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated, Any

import typer

from loki_py.cli.options import option, usage_errors
from loki_py.cli.terminal import read_text
from loki_py.client.connection import (
    AUTHORIZATION,
    BACKOFF_S_MAX,
    BACKOFF_S_MIN,
    Backoff,
    Connections,
    Server,
    certificate_of,
)

TIMEOUT_S = 300.0
AGENT = "loki-py-cli"


ADDRESS = "http://localhost:3100"


def _option(name: str, environment: str | None, text: str, **more: Any) -> Any:
    more.setdefault("show_default", False)
    return option(text, name, envvar=environment, rich_help_panel="Connection", **more)


_ADDR = _option("--addr", "LOKI_ADDR", "Address of the server.", show_default=True)
_ORG_ID = _option("--org-id", "LOKI_ORG_ID", "Tenant, sent as X-Scope-OrgID.")
_USERNAME = _option("--username", "LOKI_USERNAME", "For HTTP basic authentication.")
_PASSWORD = _option("--password", "LOKI_PASSWORD", "For HTTP basic authentication.")
_TOKEN = _option("--bearer-token", "LOKI_BEARER_TOKEN", "Token for the server.")
_TOKEN_FILE = _option(
    "--bearer-token-file", "LOKI_BEARER_TOKEN_FILE", "File with the token."
)
_AUTH_HEADER = _option("--auth-header", "LOKI_AUTH_HEADER", "Header for the token.")
_TAGS = _option("--query-tags", "LOKI_QUERY_TAGS", "Sent as X-Query-Tags: a=b,c=d.")
_NO_CACHE = _option("--nocache", "LOKI_NO_CACHE", "Sent as Cache-Control: no-cache.")
_PROXY = _option("--proxy-url", "LOKI_HTTP_PROXY_URL", "HTTP proxy for all requests.")
_CA = _option("--ca-cert", "LOKI_CA_CERT_PATH", "Server's certificate authority.")
_CERT = _option(
    "--cert",
    "LOKI_CLIENT_CERT_PATH",
    "File with a client certificate, if the server requires one.",
)
_KEY = _option(
    "--key", "LOKI_CLIENT_KEY_PATH", "Private key of --cert, if in another file."
)
_SKIP = _option("--tls-skip-verify", "LOKI_TLS_SKIP_VERIFY", "Accept any certificate.")
_RETRIES = _option(
    "--retries", "LOKI_CLIENT_RETRIES", "Retries after 429, 5xx or no response."
)
_MIN_BACKOFF = _option(
    "--min-backoff", "LOKI_CLIENT_MIN_BACKOFF", "First retry delay in seconds.", min=0.0
)
_MAX_BACKOFF = _option(
    "--max-backoff",
    "LOKI_CLIENT_MAX_BACKOFF",
    "Longest retry delay in seconds.",
    min=0.0,
)
_PARTIAL = _option(
    "--allow-partial-response",
    None,
    "If lines are lost or ingesters absent, query what is there, with a warning.",
)
_STDIN = _option("--stdin", None, "Query standard input instead of a server.")


@dataclass(frozen=True, slots=True)
class Connection:
    """The connection options, grouped so that a command takes them as one argument."""

    address: Annotated[str, _ADDR] = ADDRESS
    org_id: Annotated[str, _ORG_ID] = ""
    username: Annotated[str, _USERNAME] = ""
    password: Annotated[str, _PASSWORD] = field(default="", repr=False)
    bearer_token: Annotated[str, _TOKEN] = field(default="", repr=False)
    bearer_token_file: Annotated[Path | None, _TOKEN_FILE] = None
    auth_header: Annotated[str, _AUTH_HEADER] = AUTHORIZATION
    query_tags: Annotated[str, _TAGS] = ""
    nocache: Annotated[bool, _NO_CACHE] = False
    proxy: Annotated[str, _PROXY] = field(default="", repr=False)
    ca_file: Annotated[str, _CA] = ""
    certificate: Annotated[str, _CERT] = ""
    key: Annotated[str, _KEY] = ""
    skip_verify: Annotated[bool, _SKIP] = False
    retries: Annotated[int, _RETRIES] = -1
    backoff_s_min: Annotated[float, _MIN_BACKOFF] = BACKOFF_S_MIN
    backoff_s_max: Annotated[float, _MAX_BACKOFF] = BACKOFF_S_MAX
    allow_partial: Annotated[bool, _PARTIAL] = False
    stdin: Annotated[bool, _STDIN] = False

    def client(self, *, retries_max: int = 0) -> Connections:
        """Return the client; `retries_max` is the default of `--retries`."""
        if self.stdin:
            raise typer.BadParameter("--stdin works only with query and instant-query")
        retries = retries_max if self.retries < 0 else self.retries
        return Connections(self._server(), retries)

    def _server(self) -> Server:
        headers = {"User-Agent": AGENT}
        if self.query_tags:
            headers["X-Query-Tags"] = self.query_tags
        if self.nocache:
            headers["Cache-Control"] = "no-cache"
        token = self.bearer_token
        if self.bearer_token_file is not None:
            token = read_text(self.bearer_token_file).strip()
        files = self.ca_file, self.certificate, self.key
        for flag, name in zip(("--ca-cert", "--cert", "--key"), files, strict=True):
            if name and not Path(name).is_file():
                raise typer.BadParameter(f"{flag}: there is no file {name}")
        with usage_errors():
            return Server(
                self.address,
                tenant=self.org_id or None,
                token=token or None,
                auth=(self.username, self.password) if self.username else None,
                headers=headers,
                ca_file=self.ca_file or None,
                certificate=certificate_of(self.certificate, self.key),
                verify_tls=not self.skip_verify,
                auth_header=self.auth_header,
                timeout_s=TIMEOUT_S,
                proxy=self.proxy or None,
                backoff=Backoff(
                    self.backoff_s_min, max(self.backoff_s_min, self.backoff_s_max)
                ),
                allow_partial_response=self.allow_partial or None,
            )
