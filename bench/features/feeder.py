"""Check that the feeder loses and duplicates nothing despite kills and repeated events.

    feeder --objects 1000 --lines 200 --kills 5

A real MinIO sends the bucket events, and this script sends each event again. The
feeder's periodic bucket listing is off, so acknowledging an event too early loses its
lines. Every line is compared, before and after a flush. Needs `minio`. Prints JSON
lines, and exits with status 1 if a line is lost or duplicated.
"""

import argparse
import contextlib
import gzip
import json
import random
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException
from pathlib import Path

from e2e.harness import Api
from fakes.feeders import (
    WEBHOOK,
    NotifyingMinio,
    event_of,
    feeder_settings,
)
from fakes.waiting import until

from bench.support.server import Server, cpu_s_of, memory_of

DAY = {"start": "2024-03-01T00:00:00Z", "end": "2024-03-02T00:00:00Z"}
SERVICES = 10
WAIT_S_MAX = 600


def key_of(number: int) -> str:
    return f"in/app-{number % SERVICES}/part {number}.log.gz"


def lines_of(number: int, count: int) -> list[str]:
    """Return an object's lines; half are unique, half repeat in every object."""
    return [
        f"2024-03-01T10:{at // 20 % 60:02}:00Z level=info "
        + (f"object={number} line={at}" if at % 2 else "msg=heartbeat")
        for at in range(count)
    ]


def upload(minio: NotifyingMinio, bucket: str, objects: int, lines: int) -> None:
    with contextlib.closing(minio.client()) as client:
        for number in range(objects):
            text = "".join(f"{line}\n" for line in lines_of(number, lines))
            body = gzip.compress(text.encode())
            client.put_object(Bucket=bucket, Key=key_of(number), Body=body)


def repeat(server: Server, bucket: str, numbers: range) -> int:
    """Send an event for each object; return how many were acknowledged."""
    count = 0
    with Api(server.port) as api:
        for number in numbers:
            body = json.dumps(event_of(bucket, key_of(number)))
            with contextlib.suppress(OSError, HTTPException):
                count += api.request("POST", WEBHOOK, body=body).status == 204
    return count


def differences(server: Server, objects: int, lines: int) -> dict[str, int]:
    """Compare the stored lines with the uploaded ones."""
    wanted = Counter(
        (key_of(number), line)
        for number in range(objects)
        for line in lines_of(number, lines)
    )
    with Api(server.port) as api:
        result = api.query_range('{app=~".+"}', limit=5_000_000, **DAY).data()["result"]
    found = Counter(
        (each["stream"]["s3_object"].split("/", 3)[3], line)
        for each in result
        for _, line in each["values"]
    )
    lost, twice = (wanted - found).total(), (found - wanted).total()
    return {"entries": found.total(), "lost": lost, "twice": twice}


def run(folder: Path, *, objects: int, lines: int, kills: int, seed: int) -> list[dict]:
    """Feed the objects while killing the server repeatedly; return the measurements."""
    rng = random.Random(seed)
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(Server(directory=folder))
        minio = stack.enter_context(NotifyingMinio(folder / "minio", server.port))
        bucket = minio.new_bucket()
        source = {"bucket": bucket, "prefix": "in/", "key_pattern": "(?P<app>[^/]+)/.*"}
        server.settings |= feeder_settings(minio.settings(bucket), source)
        server.settings["feeder.list_interval"] = "0s"
        server.start()
        minio.notify_of(bucket)
        pool = stack.enter_context(ThreadPoolExecutor(2))

        def wait_for(count: int) -> None:
            receipts = server.data / "chunks" / "@feeder" / "done"

            def is_reached() -> bool:
                time.sleep(rng.uniform(0, 0.2))
                return len(list(receipts.glob("*/*/*"))) >= count

            until(is_reached, seconds=WAIT_S_MAX)

        began_s, cpu_s, resident_mib = time.perf_counter(), 0.0, 0.0
        uploading = pool.submit(upload, minio, bucket, objects, lines)
        repeats = []
        for life in range(1, kills + 2):
            wait_for(done := objects * life // (kills + 1))
            cpu_s += cpu_s_of(server.pid)
            highest_mib = memory_of(server.pid)["resident_mib_highest"]
            resident_mib = max(resident_mib, highest_mib)
            if life <= kills:
                server.kill()
                server.start()
                # Send the events of the objects around the kill. MinIO is about to send
                # some of them too, so the feeder gets duplicates.
                near = range(max(done - 10, 0), min(done + 10, objects))
                repeats.append(pool.submit(repeat, server, bucket, near))
        seconds = time.perf_counter() - began_s
        uploading.result()
        before = differences(server, objects, lines)
        repeated = sum(each.result() for each in repeats)
        repeated += repeat(server, bucket, range(objects))
        with Api(server.port) as api:
            api.flush()
        return [
            {"measured": "feed", "objects": objects, "kills": kills}
            | {"seconds": round(seconds, 1), "cpu_s_with_starts": round(cpu_s, 1)}
            | {"resident_mib_highest": resident_mib, **before},
            {"measured": "repeated_and_flushed", "repeated_events": repeated}
            | differences(server, objects, lines),
        ]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    for name, default in {"objects": 1000, "lines": 200, "kills": 5, "seed": 1}.items():
        parser.add_argument(f"--{name}", type=int, default=default)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="loki-py-feeder-") as folder:
        records = run(Path(folder), **vars(options))
    for record in records:
        print(json.dumps(record))
    return any(record["lost"] or record["twice"] for record in records)
