"""Read the runtime files, which have the limits of single tenants.

Pure: reading and reloading the files is the job of `config.overrides`.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import reduce
from typing import Any, NamedTuple

from loki_py.config.limits import RETENTION_LIMITS, Limits
from loki_py.config.redaction import kind_of
from loki_py.config.scalars import value_of
from loki_py.config.yaml_text import parse_yaml
from loki_py.errors import ConfigInvalid

_SECTIONS = ("overrides", "configs", "multi_kv_config")


class RuntimeSettings(NamedTuple):
    """What the runtime files say, by tenant.

    Attributes:
        logs_push_errors: `limited_log_push_errors` of the section `configs`. Loki's
            other switches there have no effect, and neither has anything malformed.
    """

    tenants: Mapping[str, Limits]
    logs_push_errors: Mapping[str, bool]


def parse_runtime_files(
    texts: Mapping[str, str],
    defaults: Limits,
    check: Callable[[Limits], None] = lambda _: None,
) -> RuntimeSettings:
    """Merge the files key by key, later ones over earlier ones, and read the result.

    Args:
        texts: by the names of their files.
        defaults: the limits from which each tenant starts.
        check: raises ConfigInvalid for limits that a component cannot work with.

    Raises: ConfigInvalid, naming the files, the tenant and the limit.
    """
    by_tenant: dict[str, dict[str, Mapping[str, Any]]] = {}
    configs: dict[str, Any] = {}
    for name, text in texts.items():
        with errors_at(f"{name}: "):
            sections = _sections_of(text)
            for tenant, given in sections["overrides"].items():
                own = _mapping_of(f"overrides.{tenant}", given)
                by_tenant.setdefault(tenant, {})[name] = own
            configs = _merged(configs, sections["configs"])
    tenants = {}
    for tenant, files in by_tenant.items():
        with errors_at(f"{', '.join(files)}: overrides.{tenant}: "):
            tenants[tenant] = _limits_of([*files.values()], defaults)
            check(tenants[tenant])
    switches = {
        tenant: is_on
        for tenant, own in configs.items()
        if isinstance(own, Mapping)
        and isinstance(is_on := value_of(own.get("limited_log_push_errors")), bool)
    }
    return RuntimeSettings(tenants, switches)


@contextmanager
def errors_at(place: str) -> Iterator[None]:
    """Raise errors as ConfigInvalid, with `place` as a prefix of the message."""
    try:
        yield
    except (ValueError, ConfigInvalid) as error:
        raise ConfigInvalid(f"{place}{error}") from None
    except RecursionError:
        raise ConfigInvalid(f"{place}a YAML alias is recursive") from None


def _limits_of(files: list[Mapping[str, Any]], defaults: Limits) -> Limits:
    given = reduce(_merged, files)
    limits = Limits.from_mapping(given, defaults)
    # Releases up to 0.3.0 read only the last file, and no value as no limit.
    last = files[-1]
    if any(last.get(name) is None for name in RETENTION_LIMITS & given.keys()):
        return limits.as_reread()
    return limits


def _merged(old: Any, new: Any) -> Any:
    """Return `new` over `old`; a key without a value leaves a mapping as it is."""
    if not isinstance(old, Mapping) or not isinstance(new, Mapping | None):
        return new
    return {**old, **{k: _merged(old.get(k), v) for k, v in (new or {}).items()}}


def _sections_of(text: str) -> dict[str, Mapping[str, Any]]:
    try:
        document = parse_yaml(text)
    except ValueError as error:
        raise ValueError(f"not YAML: {error}") from None
    sections = _mapping_of("runtime configuration", document)
    for section in sections:
        if section not in _SECTIONS:
            raise ValueError(f"unknown section {section!r}")
    return {name: _mapping_of(name, sections.get(name)) for name in _SECTIONS}


def _mapping_of(what: str, value: object) -> Mapping[str, Any]:
    value = value_of(value)
    if value is None or isinstance(value, Mapping):
        return value or {}
    raise ValueError(f"{what}: not a mapping: {kind_of(value)}")
