"""Read and change nested mappings by keys such as `section.name`. Pure."""

from collections.abc import Callable, Mapping, MutableMapping
from contextlib import suppress
from typing import Any

from loki_py.errors import ConfigInvalid

type Values = MutableMapping[str, Any]
type Note = Callable[[str, str], None]
"""A callback that gets a config key and a message about how loki_py treats the key."""


def find(values: Any, key: str) -> Any:
    for part in key.split("."):
        if not isinstance(values, dict):
            return None
        values = values.get(part)
    return values


def take(values: Values, key: str) -> Any:
    """Remove a key and return its value, None if it was not set."""
    section, _, last = key.rpartition(".")
    above = find(values, section)
    return above.pop(last, None) if isinstance(above, dict) else None


def assign(values: Values, key: str, value: Any) -> None:
    """Set a key; raise ConfigInvalid if one of its sections is not a mapping."""
    *parents, last = key.split(".")
    for parent in parents:
        values = values.setdefault(parent, {})
        if not isinstance(values, dict):
            raise ConfigInvalid(f"{parent!r} of {key!r} is not a section")
    values[last] = value


def put(values: Values, key: str, value: Any) -> None:
    """Set a key; if it is a section, merge the value into its existing keys."""
    with suppress(ConfigInvalid):  # schema validation reports this error later
        assign(values, key, _merged(find(values, key), value))


def rename(values: Values, names: Mapping[str, str], note: Note) -> None:
    """Rename keys by `names`, which maps old keys to new; later renames win."""
    for old, new in names.items():
        value = take(values, old)
        if value is not None:
            put(values, new, value)
            note(old, f"it is read as {new}")


def _merged(old: Any, new: Any) -> Any:
    if isinstance(old, dict) and isinstance(new, dict):
        return old | {key: _merged(old.get(key), value) for key, value in new.items()}
    return new


def without_nulls(value: Any) -> Any:
    """Return a value without the keys that have no value, at any depth."""
    if isinstance(value, dict):
        return {key: without_nulls(v) for key, v in value.items() if v is not None}
    return [*map(without_nulls, value)] if isinstance(value, list) else value
