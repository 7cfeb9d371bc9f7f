"""The entry point of `scripts/simulate`; it patches the standard library first."""

import sys

from simulation.platform.standard_library import install

from loki_py.app.memory import keep_freed_memory

keep_freed_memory()
install()

from simulation.command import main  # noqa: E402

sys.exit(main())
