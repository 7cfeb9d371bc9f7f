"""Speed and memory of `loki-py import`, into a store with default settings.

    imports --megabytes 2000     one text file with the lines of the mixed workload
    imports --loki DIRECTORY     Loki's storage directory, such as after `mixed.py`

Prints one JSON line. CPU seconds are given for the command and for the store.
"""

import argparse
import os
import re
import subprocess
import sys
import time
from pathlib import Path

import polars as pl

from bench.support.client import report
from bench.support.server import Server, cpu_s_of
from bench.workloads.mixed_logs import Workload

POLL_S = 0.1


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--megabytes", type=float, default=2_000)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--loki", type=Path, metavar="DIRECTORY")
    args = parser.parse_args()
    with Server() as server:
        server.settings = {"auth_enabled": "true"}
        path = server.directory / "mixed.log"
        if args.loki is None:
            write_log(path, Workload(seed=args.seed, megabytes=args.megabytes))
        server.start()
        if args.loki is None:
            figures = measured(server, "files", path, "--org-id=bench")
            size_mb = path.stat().st_size / 1e6
            rate = round(size_mb / figures["seconds"], 1)
            report(bench="import files", mb=round(size_mb), mb_per_s=rate, **figures)
        else:
            report(bench="import loki", **measured(server, "loki", args.loki))


def write_log(path: Path, workload: Workload) -> None:
    """Write each line prefixed with its timestamp, in millisecond precision."""
    when = pl.col("timestamp_ns").cast(pl.Datetime("ns")).dt.strftime("%FT%T%.3fZ ")
    with path.open("wb") as file:
        for frame in workload.frames():
            lines = frame.select(when + pl.col("line"))
            lines.write_csv(file, include_header=False, quote_style="never")


def measured(server: Server, *arguments: object) -> dict[str, float]:
    command = [sys.executable, "-m", "loki_py", "import", *map(str, arguments)]
    before_s, store_s, resident_kib = os.times(), cpu_s_of(server.pid), 0
    with subprocess.Popen(
        [*command, "--quiet", "--restart", f"--addr={server.url}"],
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        while process.poll() is None:
            status = Path(f"/proc/{process.pid}/status").read_text()
            if found := re.search(r"VmHWM:\s*(\d+)", status):
                resident_kib = int(found[1])
            time.sleep(POLL_S)
        summary = process.stdout.readline()
    if process.returncode:
        raise RuntimeError(f"the import ended with {process.returncode}: {summary}")
    after_s, entries = os.times(), int(summary.split()[0])
    seconds = after_s.elapsed - before_s.elapsed
    return {
        "entries": entries,
        "seconds": round(seconds, 1),
        "entries_per_s": round(entries / seconds),
        "command_cpu_s": round(sum(after_s[2:4]) - sum(before_s[2:4]), 1),
        "store_cpu_s": round(cpu_s_of(server.pid) - store_s, 1),
        "command_resident_mib": resident_kib >> 10,
    }
