"""Trino with a coordinator and a worker on loopback, and one catalog, `loki`."""

import os
import subprocess
import time
from collections.abc import Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

import httpx
from fakes.required import require

from launcher.ports import free_port

READY_S_MAX = 400
JAVA_OPTIONS = (
    "-Xmx1G",
    "-XX:+UseG1GC",
    "-XX:TieredStopAtLevel=1",
    "-Djdk.attach.allowAttachSelf=true",
    "-Dconfig=etc/config.properties",
)


class TrinoError(Exception):
    pass


@contextmanager
def trino(folder: Path, catalog: Mapping[str, str]):
    """Yield a function that returns the rows of a query. Only the worker scans."""
    prefix = Path(require("trino-server")).parents[1]
    url = f"http://127.0.0.1:{(port := free_port())}"
    with ExitStack() as stack:
        logs = []
        for name, own_port in (("coordinator", port), ("worker", free_port())):
            _configure(folder / name, prefix, catalog, url, own_port)
            logs.append(folder / name / "log")
            classes = ("-cp", f"{prefix}/opt/trino-server/lib/*")
            process = subprocess.Popen(
                [prefix / "bin/java", *JAVA_OPTIONS, *classes, _MAIN],
                cwd=folder / name,
                env=os.environ | {"AWS_EC2_METADATA_DISABLED": "true"},
                stdout=stack.enter_context(logs[-1].open("wb")),
                stderr=subprocess.STDOUT,
            )
            stack.enter_context(process)
            stack.callback(process.kill)
        deadline_s = time.monotonic() + READY_S_MAX
        while not all("SERVER STARTED" in log.read_text() for log in logs):
            assert time.monotonic() < deadline_s, logs[0].read_text()[-3_000:]
            assert process.poll() is None, logs[1].read_text()[-3_000:]
            time.sleep(0.5)
        yield lambda query: _rows_of(url, query)


_MAIN = "io.trino.server.TrinoServer"


def _configure(folder, prefix, catalog, url, port):
    (folder / "etc" / "catalog").mkdir(parents=True)
    (folder / "plugin").mkdir()
    (folder / "plugin/iceberg").symlink_to(prefix / "opt/trino-server/plugin/iceberg")
    is_coordinator = folder.name == "coordinator"
    config = {
        "coordinator": str(is_coordinator).lower(),
        **({"node-scheduler.include-coordinator": "false"} if is_coordinator else {}),
        "http-server.http.port": port,
        "http-server.log.enabled": "false",
        "discovery.uri": url,
        "node.environment": "test",
        "node.id": folder.name,
        "node.bind-ip": "127.0.0.1",
        "node.internal-address": "127.0.0.1",
        "node.external-address": "127.0.0.1",
        "plugin.dir": folder / "plugin",
    }
    for name, values in (("config", config), ("catalog/loki", catalog)):
        text = "".join(f"{key}={value}\n" for key, value in values.items())
        (folder / "etc" / f"{name}.properties").write_text(text)


def _rows_of(url, query):
    rows = []
    with httpx.Client(headers={"x-trino-user": "test"}, timeout=120) as client:
        page = client.post(f"{url}/v1/statement", content=query).json()
        while True:
            if "error" in page:
                raise TrinoError(page["error"]["message"], page["error"]["failureInfo"])
            rows += page.get("data", ())
            if "nextUri" not in page:
                return rows
            page = client.get(page["nextUri"]).json()
