"""The entry point of `scripts/simulate`; it patches the standard library first."""

import sys

from simulation.platform.standard_library import install

from loki_py.app.memory import keep_freed_memory

keep_freed_memory()
install()

from simulation.command import main  # noqa: E402

from loki_py.base.runtime import reloading  # noqa: E402

# Files have real timestamps, which must not decide how long a virtual wait takes.
reloading.SETTLE_S = 0

sys.exit(main())
