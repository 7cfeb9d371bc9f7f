"""The main module of a worker; its arguments are the descriptors of its two sockets."""

import signal
import sys

from loki_py.app.memory import prepare_server
from loki_py.base.system.linux import yield_to_parent

if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is meant for the parent
    yield_to_parent()
    prepare_server()
    from loki_py.app.children.worker_server import (
        serve,  # loads libraries, so it comes last
    )

    serve(*map(int, sys.argv[1:]))
