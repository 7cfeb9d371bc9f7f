"""The declared type of each FastAPI dependency matches its function's return type."""

from typing import Annotated, get_args, get_origin, get_type_hints

from loki_py.api import dependencies


def test_every_dependency_has_the_type_that_its_function_returns():
    """mypy does not look into the metadata of `Annotated`."""
    aliases = [v for v in vars(dependencies).values() if get_origin(v) is Annotated]
    declared, depends = zip(*map(get_args, aliases), strict=True)

    returned = [get_type_hints(each.dependency)["return"] for each in depends]

    assert returned == list(declared)
