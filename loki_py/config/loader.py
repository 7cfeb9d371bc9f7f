"""Read settings from YAML, the environment and the command line.

Pure: the caller reads the file and passes the environment.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Literal

import yaml
from pydantic import BaseModel, ValidationError

from loki_py.config import loki_files, loki_storage
from loki_py.config.expansion import REFERENCE, Variables
from loki_py.config.key_paths import Note, assign, find
from loki_py.config.limits import YAML_NAMES, Limits
from loki_py.config.redaction import kind_of, unknown_key_message, without_credentials
from loki_py.config.scalars import value_of
from loki_py.config.schema import Config
from loki_py.config.storage_schema import StorageConfig
from loki_py.config.validation_errors import error_messages
from loki_py.config.yaml_text import parse_scalar, parse_yaml
from loki_py.errors import ConfigInvalid

type KeyTree = Mapping[str, KeyTree | None]

LOKIS_DEFAULTS = {"auth_enabled": "true", "compactor.retention_enabled": "false"}
"""For a file or a command line that was written for Loki, which needs a schema."""

LOKIS_ADDRESSES = {"server.http_listen_address": "", "server.grpc_listen_address": ""}
"""Only for Loki's command line: `serve` stays on loopback unless it is told to."""

HINT_OF_REFERENCES = "${…} is replaced by the environment only with --config.expand-env"


def _silent(_key: str, _instead: str) -> None:
    pass


def parse_config(
    text: str,
    *,
    switches: Sequence[tuple[str, str]] = (),
    assignments: Sequence[str] = (),
    environment: Mapping[str, str] | None = None,
    like_loki: bool = False,
    note: Note = _silent,
) -> Config:
    """Return the settings from YAML text and command-line overrides.

    Args:
        text: YAML, which may be written for Loki; keys that are not in it have their
            defaults.
        switches: (key, value) pairs from command-line flags; they override `text`.
        assignments: `key.path=value` with YAML values; they override `text` and flags.
        environment: values for `${NAME}` in the text; None leaves the text as it is.
        like_loki: whether the command line is Loki's.
        note: called for each Loki key that behaves differently here, with a message
            that says how.

    Raises: ConfigInvalid.
    """
    variables = None if environment is None else Variables(environment)
    try:
        raw = _parse_file(text, variables)
        given = [(key, parse_scalar(value)) for key, value in switches]
        given += [_parts_of(each, n) for n, each in enumerate(assignments, start=1)]
        loki_storage.set_store_choice(raw, given)
        loki_files.move(raw, note)
        if variables is None:
            _report_references(raw, note)
        is_lokis = like_loki or "schema_config" in raw
        defaults = LOKIS_DEFAULTS if is_lokis else {}
        for key, value in {
            **defaults,
            **(LOKIS_ADDRESSES if like_loki else {}),
        }.items():
            if find(raw, key) is None:
                assign(raw, key, parse_scalar(value))
        for key, value in given:
            assign(raw, loki_files.our_key(key), value)
        return _config_of(raw, note, is_lokis=is_lokis)
    except ValidationError as error:
        problem = "; ".join(error_messages(error))
    except (ConfigInvalid, ValueError) as error:
        problem = str(error)
    if variables is None and REFERENCE.search(text):
        problem = f"{problem}; {HINT_OF_REFERENCES}"
    raise ConfigInvalid(problem)


def _config_of(raw: dict[str, Any], note: Note, *, is_lokis: bool) -> Config:
    """Adapt Loki's values and validate all. Raises: ValueError."""
    is_reread = loki_files.names_two_runtime_files(raw)
    loki_files.adapt(raw, note)
    former = loki_storage.choose(raw, note)
    if problem := "; ".join(_key_errors(raw, _KEYS, note)):
        raise ValueError(problem)
    config = Config.model_validate(raw | {"is_lokis": is_lokis})
    return _with_former(config.as_reread() if is_reread else config, former)


def _with_former(config: Config, former: dict[str, Any] | None) -> Config:
    """Return `config` with `StorageConfig.former` set, if `former` is valid."""
    if former is None or any(
        _key_errors({"common": {"storage": former}}, _KEYS, _silent)
    ):
        return config
    try:
        found = StorageConfig.model_validate(former)
    except ValidationError:
        return config
    storage = config.common.storage.model_copy(update={"former": found})
    common = config.common.model_copy(update={"storage": storage})
    return config.model_copy(update={"common": common})


def _parse_file(text: str, variables: Variables | None) -> dict[str, Any]:
    what = "configuration"
    try:
        return _mapping_of(parse_yaml(text, variables), what, _KEYS)
    except ValueError as error:
        raise ConfigInvalid(f"{what} is not YAML: {error}") from None
    except RecursionError:
        raise ConfigInvalid(f"{what}: a YAML alias is recursive") from None


def _report_references(raw: Mapping[str, Any], note: Note) -> None:
    for key, value in _leaves(raw):
        if isinstance(value, str) and REFERENCE.search(value):
            note(key, f"it is used literally; {HINT_OF_REFERENCES}")


def known_keys() -> list[str]:
    return [key for key, _ in _leaves(_KEYS)]


def _leaves(tree: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the values of nested mappings, each with its `key.path`."""
    for key, value in tree.items():
        if isinstance(value, dict):
            yield from _leaves(value, f"{prefix}{key}.")
        else:
            yield f"{prefix}{key}", value


def _keys_of(model: type[BaseModel]) -> KeyTree:
    """Return the tree of a section's keys; keys that are not sections map to None."""
    tree: dict[str, KeyTree | None] = {}
    for name, field in model.model_fields.items():
        if field.exclude:
            continue
        kind = field.annotation
        below: KeyTree | None = None
        if kind is Limits:
            below = dict.fromkeys(YAML_NAMES)  # each limit is a leaf, even if nested
        elif isinstance(kind, type) and issubclass(kind, BaseModel):
            below = _keys_of(kind)
        tree[field.alias or name] = below
    return tree


_KEYS = _keys_of(Config)


def _key_errors(
    values: dict[str, Any], tree: KeyTree, note: Note, prefix: str = ""
) -> Iterator[str]:
    """Yield an error for each unknown key.

    Keys of Loki that this store does not have are passed to `note` and removed.
    """
    for key, value in list(values.items()):
        path = f"{prefix}{key}"
        below = tree.get(key)
        if key not in tree:
            del values[key]
            unknown = list(_unknown_to_loki(path, value))
            yield from unknown
            if not unknown and any(_leaves({key: value})):
                note(path, loki_files.instead_of(path))
        elif below is not None and isinstance(value, dict):
            yield from _key_errors(value, below, note, f"{path}.")
        elif below is not None:
            yield f"{path}: not a section with keys of its own: {kind_of(value)}"


def _unknown_to_loki(path: str, value: object) -> Iterator[str]:
    if not loki_files.is_loki_key(path):
        section = path.rpartition(".")[0]
        yield unknown_key_message(
            "key", path, known_keys(), loki_files.names_below(section)
        )
    elif isinstance(value, dict):
        for key, below in value.items():
            yield from _unknown_to_loki(f"{path}.{key}", below)


def _parts_of(assignment: str, number: int) -> tuple[str, Any]:
    path, equals, text = assignment.partition("=")
    if not equals or not path:
        raise ConfigInvalid(f"assignment {number} is not key.path=value")
    try:
        return path, parse_yaml(text)
    except ValueError as error:
        raise ConfigInvalid(f"{path} is not YAML: {error}") from None


def _mapping_of(value: object, what: str, tree: KeyTree) -> dict[str, Any]:
    """Return parsed YAML as nested dicts, omitting null values so that defaults apply.

    Args:
        tree: the known keys. The value of a key that is not a section is kept as it is,
            because it may be a string that looks like a mapping, such as `a: b`.
    """
    value = value_of(value)
    if value is None:
        return {}
    if not isinstance(value, dict):
        raise ConfigInvalid(f"{what} is not a mapping of keys to values")
    raw = {}
    for key, below in value.items():
        keys = tree.get(key, {})
        is_section = keys is not None and isinstance(value_of(below), dict)
        if below is not None:
            raw[key] = _mapping_of(below, key, keys or {}) if is_section else below
    return raw


Mode = Literal["", "diff", "defaults"]


def print_config(config: Config, *, mode: Mode = "") -> str:
    """Return as YAML all settings, the defaults, or only the non-default settings."""
    values = printable(Config() if mode == "defaults" else config)
    if mode == "diff":
        values = _difference(values, printable(Config()))
    return yaml.safe_dump(values, sort_keys=False, allow_unicode=True)


def printable(value: Any) -> Any:
    """Return a value without passwords in URLs; other secrets are already masked."""
    if isinstance(value, Config):
        value = value.model_dump(by_alias=True)
    if isinstance(value, Mapping):
        return {key: printable(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [printable(each) for each in value]
    return without_credentials(value) if isinstance(value, str) else value


def _difference(values: Mapping[str, Any], base: Mapping[str, Any]) -> dict[str, Any]:
    """Return what differs from `base`, section by section."""
    changed: dict[str, Any] = {}
    for key, value in values.items():
        other = base.get(key)
        if isinstance(value, Mapping) and isinstance(other, Mapping):
            if below := _difference(value, other):
                changed[key] = below
        elif value != other:
            changed[key] = value
    return changed
