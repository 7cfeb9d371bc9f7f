"""Check for the libraries of an extra, without importing them."""

from importlib.util import find_spec

from loki_py.errors import ConfigInvalid


def require_extra(extra: str, *modules: str, needed_by: str) -> None:
    """Raise ConfigInvalid if one of the modules is not installed."""
    for module in modules:
        if not _is_installed(module):
            raise ConfigInvalid(
                f"{needed_by} needs {module}; install the extra `{extra}`: run "
                f"pip install '.[{extra}]' in the source directory of loki-py"
            )


def _is_installed(module: str) -> bool:
    try:
        return find_spec(module) is not None
    except ModuleNotFoundError:  # its parent package
        return False
