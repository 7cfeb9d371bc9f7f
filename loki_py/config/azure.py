"""The addresses of Azure's clouds, and its connection strings. Pure."""

from dataclasses import dataclass, field
from typing import Literal, NamedTuple
from urllib.parse import urlsplit

AzureCloud = Literal[
    "AzureGlobal", "AzureChinaCloud", "AzureGermanCloud", "AzureUSGovernment"
]


class Cloud(NamedTuple):
    """The hosts of a cloud; an empty `authority` leaves the choice to the client."""

    blob_suffix: str
    authority: str


CLOUDS: dict[AzureCloud, Cloud] = {
    "AzureGlobal": Cloud("blob.core.windows.net", ""),
    "AzureChinaCloud": Cloud(
        "blob.core.chinacloudapi.cn", "https://login.chinacloudapi.cn"
    ),
    "AzureGermanCloud": Cloud(
        "blob.core.cloudapi.de", "https://login.microsoftonline.de"
    ),
    "AzureUSGovernment": Cloud(
        "blob.core.usgovcloudapi.net", "https://login.microsoftonline.us"
    ),
}

_EMULATOR_ACCOUNT = "devstoreaccount1"
_EMULATOR_KEY = (
    "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/"
    "KBHBeksoGMGw=="
)
"""Azure publishes this key as the default of its emulators."""


@dataclass(frozen=True, slots=True)
class AzureConnection:
    """A storage account, with its key or a shared access signature if it has one."""

    account: str
    endpoint: str
    key: str = field(default="", repr=False)
    signature: str = field(default="", repr=False)

    def abfs_url(self, container: str) -> str:
        """Return the URL of a container as Hadoop and Iceberg write it."""
        host = urlsplit(self.endpoint).hostname or ""
        suffix = host.partition(".blob.")[2] or "core.windows.net"
        return f"abfss://{container}@{self.account}.dfs.{suffix}"


def parse_connection_string(text: str) -> AzureConnection:
    """Parse `Name=value;…`. Raises: ValueError, whose message has no secret."""
    pairs = (part.partition("=") for part in text.split(";"))
    found = {name.strip().lower(): value.strip() for name, _, value in pairs}
    if found.get("usedevelopmentstorage", "").lower() == "true":
        endpoint = f"http://127.0.0.1:10000/{_EMULATOR_ACCOUNT}"
        return AzureConnection(_EMULATOR_ACCOUNT, endpoint, _EMULATOR_KEY)
    endpoint = found.get("blobendpoint", "").rstrip("/")
    if not (account := found.get("accountname") or _account_of(endpoint)):
        raise ValueError("the connection string has no AccountName or BlobEndpoint")
    protocol = found.get("defaultendpointsprotocol") or "https"
    suffix = found.get("endpointsuffix") or "core.windows.net"
    key, signature = found.get("accountkey", ""), found.get("sharedaccesssignature", "")
    if not (key or signature):
        raise ValueError(
            "the connection string has no AccountKey or SharedAccessSignature"
        )
    endpoint = endpoint or f"{protocol}://{account}.blob.{suffix}"
    return AzureConnection(account, endpoint, key, signature.removeprefix("?"))


def _account_of(endpoint: str) -> str:
    """Return the account in the path, as emulators have it, or else in the host."""
    parts = urlsplit(endpoint)
    return parts.path.strip("/") or (parts.hostname or "").partition(".")[0]
