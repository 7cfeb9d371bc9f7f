"""The same real logs on S3, Azure and GCS: equal results, and the requests of a scan.

    clouds FILE ...             in the format of `real_logs.py`

On each of the tests' emulators, the logs are pushed in three flushes, merged, partly
deleted and verified. A server with an empty disk then reads them. Prints one JSON line
for each store, and fails if a store does not return exactly the remaining lines.
"""

import argparse
import json
import re
import subprocess
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

from e2e.harness import Api
from fakes.azurite_server import AzuriteServer
from fakes.gcs_server import GcsServer
from fakes.minio_server import MinioServer
from fakes.waiting import until

from bench.support.client import report
from bench.support.server import Server
from bench.workloads.real_logs import ALL, records_of

FLUSHES, PUSH_LINES = 3, 5_000
DELETED = "77"
"""Lines that contain this are deleted."""

SETTINGS = {
    "ingester.unordered_writes_window": "0s",
    "compactor.compaction_interval": "0s",
    "compactor.delete_request_cancel_period": "0s",
    "compactor.retention_delete_delay": "0s",
}
REQUESTS = re.compile(
    r"^loki_(?:s3|azure_blob|gcs)_request_duration_seconds_count"
    r'\{operation="(.+?)".* (.+)',
    re.MULTILINE,
)


def fill(api: Api, records: list) -> None:
    for flush in range(FLUSHES):
        own = records[flush::FLUSHES]
        for at in range(0, len(own), PUSH_LINES):
            streams = [
                {
                    "stream": each.labels,
                    "values": [[str(each.ns), each.line, each.metadata or {}]],
                }
                for each in own[at : at + PUSH_LINES]
            ]
            post(
                api,
                "/loki/api/v1/push",
                body=json.dumps({"streams": streams}),
                headers={"Content-Type": "application/json"},
            )
        api.flush()
    post(api, "/compactor/run?closed=true")
    post(
        api,
        "/loki/api/v1/delete",
        params={
            "query": f'{ALL} |= "{DELETED}"',
            "start": min(each.ns for each in records) // 10**9,
            "end": max(each.ns for each in records) // 10**9 + 1,
        },
    )

    def is_deleted() -> bool:
        post(api, "/compactor/run?closed=true")
        time.sleep(1)
        return '"received"' not in api.get("/loki/api/v1/delete").text

    until(is_deleted, seconds=300)


def post(api: Api, path: str, **options) -> None:
    if (response := api.request("POST", path, **options)).status >= 300:
        raise RuntimeError(f"{path}: {response}")


def requests_of(api: Api) -> Counter[str]:
    counts = Counter[str]()
    for operation, count in REQUESTS.findall(api.get("/metrics").text):
        counts[operation] += int(float(count))
    return counts


def measure(name: str, settings: dict[str, str], records: list) -> None:
    with Server(settings | SETTINGS) as server, Api(server.port) as api:
        server.start()
        fill(api, records)
    options = [f"--set={key}={value}" for key, value in settings.items()]
    verified = subprocess.check_output(
        [sys.executable, "-m", "loki_py", "verify", *options], text=True
    )
    with Server(settings | SETTINGS) as server, Api(server.port) as api:
        server.start()
        before = requests_of(api)
        found = api.lines(ALL, start_ns=1, end_ns=time.time_ns())
        requests = requests_of(api) - before
    if set(found) != {(r.ns, r.line) for r in records if DELETED not in r.line}:
        raise RuntimeError(
            f"{name} returns other lines than those that were not deleted"
        )
    report(
        bench="clouds",
        store=name,
        pushed=len(records),
        found=len(found),
        verify=verified.strip(),
        scan_requests=requests.total(),
        by_operation=requests,
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("files", type=Path, nargs="+")
    records = [each for file in parser.parse_args().files for each in records_of(file)]
    emulators = {
        "s3": MinioServer,
        "azure": lambda _: AzuriteServer(),
        "gcs": GcsServer,
    }
    for name, new in emulators.items():
        with tempfile.TemporaryDirectory() as folder, new(Path(folder)) as emulator:
            measure(name, emulator.settings(emulator.new_bucket()), records)
