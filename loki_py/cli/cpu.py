"""Refuse to run on a CPU that lacks the instructions that Polars is compiled for.

Polars checks the CPU when it is imported, but only warns; the process then dies of
SIGILL. Commands that do not import Polars run on any CPU.
"""

import warnings
from collections.abc import Iterator
from contextlib import contextmanager

from loki_py.errors import ConfigInvalid

_WARNING = "Missing required CPU features"


@contextmanager
def supported_cpu() -> Iterator[None]:
    """Raise ConfigInvalid if the `with` block imports Polars on an unsupported CPU."""
    warnings.filterwarnings("error", _WARNING, RuntimeWarning)
    try:
        yield
    except RuntimeWarning as warning:
        if not str(warning).startswith(_WARNING):
            raise
        raise ConfigInvalid(
            "this CPU lacks AVX2 or related instructions, which the library Polars "
            "needs; give a virtual machine the CPU model `host` or x86-64-v3, or on "
            "old hardware run: pip install 'polars[rtcompat]'"
        ) from None
