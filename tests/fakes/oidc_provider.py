"""A real identity provider on loopback: npm's `oidc-provider`, with one client."""

import json
import subprocess
from pathlib import Path
from typing import Self

import pytest
from fakes.required import require

from launcher.ports import free_port
from launcher.programs import Program, start_listening

CLIENT_ID, CLIENT_SECRET = "logs", "the secret"
NODE_MIN = 20


class OidcProvider(Program):
    """Logs in whoever types a name; `accounts` has the claims of each name.

    Its host is `localhost`, which is another site than 127.0.0.1 for browsers.
    """

    def __init__(self, redirect_uri, accounts) -> None:
        require("npm")
        self._node = require("node")
        version = subprocess.check_output([self._node, "--version"], text=True)
        if int(version[1:].partition(".")[0]) < NODE_MIN:
            pytest.skip(f"oidc-provider needs Node.js {NODE_MIN}")
        self._arguments = redirect_uri, json.dumps(accounts)
        self.port = free_port()
        self.issuer = f"http://localhost:{self.port}"

    def __enter__(self) -> Self:
        script = str(Path(__file__).with_suffix(".mjs"))
        command = [self._node, script, str(self.port), *self._arguments]
        self._process = start_listening(lambda: (command, self.port))
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
