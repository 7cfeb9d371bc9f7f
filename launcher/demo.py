"""Show that a cluster returns every line once, also while a member is dead."""

import subprocess
import time
import uuid
from collections import Counter
from contextlib import closing

from launcher.cluster import BUCKET, LocalCluster
from launcher.member import PROGRAM, Member
from loki_py.client import Client, Entry
from loki_py.client.connection import Connections, Server

TENANTS = ("team-a", "team-b")
LINES_COUNT = 1_000
STREAMS_COUNT = 20
HEALTHY_S_MAX = 30


class DemoFailed(Exception):
    """The cluster did not do what the demo expects."""


class Demo:
    """The steps of the demo; they need at least three members."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._cluster = cluster
        self._run = uuid.uuid4().hex[:8]
        self._start_ns = time.time_ns()
        self._sent: dict[str, list[str]] = {tenant: [] for tenant in TENANTS}

    def run(self) -> None:
        """Raises: DemoFailed, RequestFailed."""
        first, second, third, *_ = self._cluster.members
        self._push(first)
        self._query(second)
        print(f"Killing {second} with SIGKILL.")
        self._cluster.members[second].kill()
        self._push(third)
        self._query(first)
        self._show_status(first, is_healthy=False)
        print(f"Starting {second} again. It replays its write-ahead log.")
        self._cluster.start_stopped()
        self._query(second)
        self._flush()
        for name in self._cluster.members:
            self._query(name)
        self._show_status(second, is_healthy=True)
        print("Every line was returned exactly once.")

    def _push(self, name: str) -> None:
        for tenant, sent in self._sent.items():
            numbers = range(len(sent), len(sent) + LINES_COUNT)
            entries = [
                Entry(
                    {"demo": self._run, "pod": f"web-{n % STREAMS_COUNT}"},
                    f"order {n} of {tenant} placed",
                    self._start_ns + n,
                )
                for n in numbers
            ]
            with Client(self._cluster.members[name].url, tenant=tenant) as client:
                client.push(entries)
            sent += [each.line for each in entries]
        print(f"Pushed {LINES_COUNT} lines each for {' and '.join(TENANTS)} to {name}.")

    def _query(self, name: str) -> None:
        for tenant, sent in self._sent.items():
            with Client(self._cluster.members[name].url, tenant=tenant) as client:
                found = client.query(
                    f'{{demo="{self._run}"}}', start=self._start_ns, limit=2 * len(sent)
                )
            check_lines(sent, [each.line for each in found], f"{name}, {tenant}")
        print(f"  {name} returns the {len(sent)} lines of each tenant, each once.")

    def _flush(self) -> None:
        for member in self._cluster.members.values():
            with closing(Connections(Server(member.url), 0)) as connections:
                connections.post("/flush", b"", {})
        with closing(self._cluster.minio.client()) as s3:
            for tenant in TENANTS:
                listing = s3.list_objects_v2(Bucket=BUCKET, Prefix=f"{tenant}/")
                keys = [each["Key"] for each in listing.get("Contents", ())]
                if not (count := sum(key.endswith(".parquet") for key in keys)):
                    raise DemoFailed(
                        f"the bucket has no pack of {tenant} after a flush"
                    )
                print(f"Flushed {tenant} to S3: {count} Parquet files.")

    def _show_status(self, name: str, *, is_healthy: bool) -> None:
        member, deadline = self._cluster.members[name], time.monotonic() + HEALTHY_S_MAX
        while (done := _status_of(member)).returncode != (0 if is_healthy else 1):
            if time.monotonic() > deadline:
                raise DemoFailed(f"unexpected status:\n{done.stdout}{done.stderr}")
            time.sleep(1)
        print(f"\n$ loki-py status --addr {member.url}\n{done.stdout}")


def check_lines(sent: list[str], found: list[str], where: str) -> None:
    """Raise DemoFailed unless exactly the sent lines were found, each once."""
    missing, extra = Counter(sent) - Counter(found), Counter(found) - Counter(sent)
    if missing or extra:
        raise DemoFailed(
            f"{where}: {missing.total()} lines are missing, and {extra.total()} are "
            "repeated or foreign"
        )


def _status_of(member: Member) -> subprocess.CompletedProcess[str]:
    command = [str(PROGRAM), "status", "--addr", member.url]
    return subprocess.run(command, check=False, capture_output=True, text=True)
