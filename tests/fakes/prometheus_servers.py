"""A real Prometheus and a real Alertmanager, on ports and in folders of their own."""

import http.client
import json
import time
import urllib.parse
from collections.abc import Sequence
from pathlib import Path

from fakes.required import require

from launcher.ports import free_port
from launcher.programs import Program, start_listening

RESPONSE_S_MAX = 10


class WebProgram(Program):
    """A server with a JSON API, whose data survives `kill` followed by `start`."""

    binary: str
    config: str

    def __init__(self, folder: Path) -> None:
        self._path = require(self.binary)
        self.port = free_port()
        self._folder = folder
        folder.mkdir(exist_ok=True)
        (folder / "config.yml").write_text(self.config)

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def start(self) -> None:
        self._process = start_listening(self._command)

    def get(self, path: str, **parameters: str):
        """Return the decoded response; None unless the status is 200."""
        connection = http.client.HTTPConnection(
            "127.0.0.1", self.port, timeout=RESPONSE_S_MAX
        )
        try:
            connection.request("GET", f"{path}?{urllib.parse.urlencode(parameters)}")
            response = connection.getresponse()
            return json.loads(response.read()) if response.status == 200 else None
        finally:
            connection.close()

    def _command(self) -> tuple[Sequence[str], int]:
        return [
            self._path,
            f"--config.file={self._folder}/config.yml",
            f"--web.listen-address=127.0.0.1:{self.port}",
            *self._options(),
        ], self.port

    def _options(self) -> Sequence[str]:
        raise NotImplementedError


class Alertmanager(WebProgram):
    """An Alertmanager without notifications and without clustering."""

    binary = "prometheus-alertmanager"
    config = "route: {receiver: none}\nreceivers: [{name: none}]\n"

    def alerts(self) -> dict[str, dict]:
        """Return the alerts that are firing, by name."""
        found = self.get("/api/v2/alerts", active="true") or []
        return {alert["labels"]["alertname"]: alert for alert in found}

    def _options(self) -> Sequence[str]:
        return [f"--storage.path={self._folder}/data", "--cluster.listen-address="]


class Prometheus(WebProgram):
    """A Prometheus that accepts remote writes."""

    binary = "prometheus"
    config = "{}\n"

    def series(self, query: str, *, at_s: float | None = None) -> dict[str, float]:
        """Run an instant query; map each series' labels, as JSON, to its value."""
        time_s = time.time() if at_s is None else at_s
        response = self.get("/api/v1/query", query=query, time=str(time_s))
        found = response["data"]["result"] if response else []
        return {
            json.dumps(one["metric"], sort_keys=True): float(one["value"][1])
            for one in found
        }

    def points(self, selector: str) -> list[float]:
        """Return the last hour's values of all matching series, sorted by time."""
        response = self.get("/api/v1/query", query=f"{selector}[1h]")
        found = response["data"]["result"] if response else []
        points = sorted((float(t), float(v)) for one in found for t, v in one["values"])
        return [value for _, value in points]

    def _options(self) -> Sequence[str]:
        return [
            f"--storage.tsdb.path={self._folder}/data",
            "--web.enable-remote-write-receiver",
        ]
