"""Check for the libraries of the extra `lake`, without importing them."""

from importlib.util import find_spec

from loki_py.errors import ConfigInvalid


def require_extra(module: str, *, needed_by: str) -> None:
    """Raise ConfigInvalid if a library is not installed."""
    if find_spec(module) is None:
        raise ConfigInvalid(
            f"{needed_by} needs {module}; install the extra `lake`: run "
            "pip install '.[lake]' in the source directory of loki-py"
        )
