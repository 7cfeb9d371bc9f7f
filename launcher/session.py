"""Keep a cluster running for its user, and say what to try."""

import os
import select
import sys
import time

from launcher.cluster import BUCKET, LocalCluster
from launcher.member import PROGRAM
from launcher.minio import ACCESS_KEY, SECRET_KEY
from launcher.programs import StartFailed

POLL_S = 0.5


def run_session(cluster: LocalCluster) -> None:
    """Print the addresses; until Ctrl-C, restart ended processes on request."""
    print(_addresses_of(cluster), _suggestions_for(cluster), sep="\n\n")
    known: list[str] = []
    inputs = [sys.stdin]
    while True:
        if (stopped := cluster.stopped()) and stopped != known:
            print(f"\nNot running: {', '.join(stopped)}. Press Enter to start again.")
        known = stopped
        if not inputs:
            time.sleep(POLL_S)
        elif select.select(inputs, [], [], POLL_S)[0]:
            if not os.read(sys.stdin.fileno(), 4096):
                inputs.clear()
            elif cluster.stopped():
                _start_again(cluster)
                known = []


def _start_again(cluster: LocalCluster) -> None:
    try:
        cluster.start_stopped()
    except (StartFailed, TimeoutError) as error:
        print(error)
    else:
        print(_addresses_of(cluster))


def _addresses_of(cluster: LocalCluster) -> str:
    keys = f"bucket {BUCKET}, keys {ACCESS_KEY} and {SECRET_KEY}"
    rows = [
        *((name, each.url, each.pid, "") for name, each in cluster.members.items()),
        ("etcd", cluster.etcd.endpoint, cluster.etcd.pid, ""),
        ("minio", f"http://{cluster.minio.endpoint}", cluster.minio.pid, keys),
        ("memcached", cluster.memcached.address, cluster.memcached.pid, ""),
    ]
    lines = (
        f"  {n:<10} {where:<23} pid {pid:<8} {more}" for n, where, pid, more in rows
    )
    title = f"The cluster runs, with replication factor {cluster.replicas}:"
    return "\n".join([title, "", *map(str.rstrip, lines)])


def _suggestions_for(cluster: LocalCluster) -> str:
    first, *_, last = [*cluster.members.values()] * 2
    program = os.path.relpath(PROGRAM)
    failure = f"\n  kill -9 {first.pid}    # then query again, and ask for the status"
    push = f"'{first.url}/loki/api/v1/lines?label=app=web'"
    return f"""\
Try, in another terminal:

  curl -H 'X-Scope-OrgID: team-a' {push} --data-binary hello
  {program} query --addr {last.url} --org-id team-a '{{app="web"}}'
  {program} status --addr {last.url}{failure if cluster.replicas > 1 else ""}

The web UI is at {last.url}/?tenant=team-a
Data and logs stay in {cluster.folder}. Ctrl-C stops everything."""
