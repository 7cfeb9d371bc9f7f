"""The entry point of `scripts/cluster`."""

import signal
import sys

signal.signal(signal.SIGINT, signal.SIG_DFL)  # no traceback for Ctrl-C during imports

from launcher.command import main  # noqa: E402

sys.exit(main())
