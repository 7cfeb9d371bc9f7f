"""Azurite, the emulator of Azure Blob Storage, on loopback and without telemetry."""

import base64
import email.utils
import hmac
import http.client
import uuid
from collections.abc import Sequence
from typing import Self
from urllib.parse import urlencode

from fakes.required import require

from launcher.ports import free_port
from launcher.programs import Program, start_listening

ACCOUNT = "lokipytest"
SECRET = b"the key of the tests' account"
KEY = base64.b64encode(SECRET).decode()
VERSION = "2019-12-12"


class AzuriteServer(Program):
    """One account, whose blobs are in memory."""

    def __init__(self) -> None:
        self._binary = require("azurite-blob")
        self.port = free_port()

    def __enter__(self) -> Self:
        self._process = start_listening(self._command)
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def new_bucket(self) -> str:
        """Create an empty container and return its name."""
        name, date = f"c-{uuid.uuid4().hex[:8]}", email.utils.formatdate(usegmt=True)
        signed = (
            "PUT" + "\n" * 12 + f"x-ms-date:{date}\nx-ms-version:{VERSION}\n"
            f"/{ACCOUNT}/{ACCOUNT}/{name}\nrestype:container"
        )
        headers = {
            "x-ms-date": date,
            "x-ms-version": VERSION,
            "authorization": f"SharedKey {ACCOUNT}:{_signature_of(signed)}",
        }
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=10)
        connection.request("PUT", f"/{ACCOUNT}/{name}?restype=container", None, headers)
        assert connection.getresponse().status == 201
        connection.close()
        return name

    def connection_string(self, *, port=None, secret=f"AccountKey={KEY}") -> str:
        endpoint = f"http://127.0.0.1:{port or self.port}/{ACCOUNT}"
        return f"AccountName={ACCOUNT};{secret};BlobEndpoint={endpoint};"

    def settings(self, bucket: str, *, port: int | None = None) -> dict[str, str]:
        """Return loki-py settings for a container; `port` may be that of a proxy."""
        return {
            "common.storage.azure.container_name": bucket,
            "common.storage.azure.connection_string": self.connection_string(port=port),
        }

    def environment(self) -> dict[str, str]:
        return {"AZURE_STORAGE_CONNECTION_STRING": self.connection_string()}

    def _command(self) -> tuple[Sequence[str], int]:
        return [
            "env",
            f"AZURITE_ACCOUNTS={ACCOUNT}:{KEY}",
            self._binary,
            *("--blobHost", "127.0.0.1", "--blobPort", str(self.port)),
            "--disableTelemetry",
            "--inMemoryPersistence",
            "--silent",
            "--skipApiVersionCheck",
        ], self.port


def shared_access_signature() -> str:
    """Return a signature for everything in the account, as a connection string part."""
    fields = {"sp": "rwdlac", "ss": "b", "srt": "sco", "se": "2099-01-01T00:00:00Z"}
    rights, services, types, expiry = fields.values()
    lines = [ACCOUNT, rights, services, types, "", expiry, "", "", VERSION, ""]
    query = fields | {"sv": VERSION, "sig": _signature_of("\n".join(lines))}
    return f"SharedAccessSignature={urlencode(query)}"


def _signature_of(text: str) -> str:
    return base64.b64encode(hmac.digest(SECRET, text.encode(), "sha256")).decode()
