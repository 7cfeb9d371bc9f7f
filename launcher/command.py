"""Start a whole cluster on this machine: etcd, MinIO, memcached and loki_py."""

import argparse
import contextlib
import io
import signal
import sys
import tempfile
from pathlib import Path

from launcher.cluster import REPLICAS, LocalCluster
from launcher.demo import Demo, DemoFailed
from launcher.install import install_missing
from launcher.programs import StartFailed
from launcher.session import run_session
from loki_py.errors import LokiError

NODES_MAX = 32
PORT = 3100
FOLDER = Path(__file__).parents[1] / "cluster-data"

_STOPPING = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("scripts/cluster", description=__doc__)
    add = parser.add_argument
    add("--nodes", type=int, default=REPLICAS, help="members; default: %(default)s")
    add("--port", type=int, help=f"of the first member; default: {PORT}, 0: free ones")
    add("--data-dir", type=Path, help=f"for data and logs; default: {FOLDER}")
    add("--set", action="append", default=[], metavar="KEY=VALUE", help="for members")
    add("--demo", action="store_true", help="push, kill a member, check, and exit")
    add("--install", action="store_true", help="only get the missing programs")
    args = parser.parse_args()
    if not (least := REPLICAS if args.demo else 1) <= args.nodes <= NODES_MAX:
        parser.error(f"--nodes must be from {least} to {NODES_MAX}")
    if not 0 <= (args.port or 0) <= (1 << 16) - args.nodes:
        parser.error(f"--port {args.port} is out of range")
    if not all("=" in each for each in args.set):
        parser.error("--set takes KEY=VALUE")
    return args


def run(args: argparse.Namespace) -> None:
    """Run until the demo ends or a signal arrives; the demo leaves nothing behind."""
    with contextlib.ExitStack() as stack:
        folder, port = args.data_dir or FOLDER, PORT if args.port is None else args.port
        if args.demo:
            port = args.port or 0
            if args.data_dir is None:
                folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        settings = dict(each.split("=", 1) for each in args.set)
        members = f"{args.nodes} member{'s' * (args.nodes > 1)}"
        print(f"Starting etcd, MinIO, memcached and {members}.")
        cluster = LocalCluster(folder, args.nodes, first_port=port, settings=settings)
        stack.enter_context(cluster)
        stack.callback(_ignore_signals)
        if args.demo:
            Demo(cluster).run()
        else:
            run_session(cluster)


def _ignore_signals() -> None:
    for number in _STOPPING:
        signal.signal(number, signal.SIG_IGN)


def _interrupt(*_: object) -> None:
    _ignore_signals()  # a second Ctrl-C must not leave servers behind
    raise KeyboardInterrupt


def main() -> int:
    args = arguments()
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)
    for number in _STOPPING:
        signal.signal(number, _interrupt)
    try:
        install_missing()
        if not args.install:
            run(args)
    except KeyboardInterrupt:
        print("\nEverything has stopped.")
        return 130 if args.demo or args.install else 0
    except (StartFailed, DemoFailed, LokiError, OSError) as error:
        print(f"cluster: {error}", file=sys.stderr)
        return 1
    return 0
