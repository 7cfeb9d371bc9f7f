"""The limits of a tenant, under Loki's names.

The alias of a field is Loki's name; the name of the field has the unit. 0 means
unlimited or off, unless Loki says otherwise.

Pure.
"""

import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from typing import Annotated, Any, ClassVar, Literal, Protocol, get_origin

import re2
from pydantic import (
    AfterValidator,
    BeforeValidator,
    Field,
    PlainSerializer,
    PrivateAttr,
    ValidationError,
)

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.time_units import DAY_NS, HOUR_NS, MINUTE_NS
from loki_py.config.key_paths import without_nulls
from loki_py.config.loki_files import instead_of, is_loki_key
from loki_py.config.loki_refusals import check_refused
from loki_py.config.otlp import OtlpRules
from loki_py.config.redaction import WrongValue, unknown_key_message
from loki_py.config.ruler_schema import (
    AlertmanagerConfig,
    PrometheusSection,
    RemoteWriteClientConfig,
    with_alertmanager,
    with_overrides,
)
from loki_py.config.sections import (
    ONLY_SET,
    NonNegativeInt,
    Section,
    SizeBytes,
    StringList,
    ZeroMeans,
)
from loki_py.config.units import MIB, parse_duration_ns, parse_time_ns, print_duration
from loki_py.config.validation_errors import error_messages

ONLY_0 = "only 0 has an effect here"
NO_REGEX = "its pattern is no regular expression, so it blocks nothing"
_ONLY_0 = ("max_query_parallelism", "tsdb_max_query_parallelism")
"""The limits for which only the value 0 has an effect; other values log a warning."""

# A larger number would overflow when it is converted to bytes.
_MEBIBYTES_MAX = sys.float_info.max / MIB


def _mebibytes(value: object) -> int:
    if isinstance(value, str):
        with suppress(ValueError):
            value = float(value)
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise WrongValue("not a number of MB", value)
    if not 0 <= value <= _MEBIBYTES_MAX:
        raise WrongValue("not a finite number of MB of 0 or more", value)
    return int(value * MIB)


def _shard_size(value: object) -> object:
    text = str(value)
    if text != "auto" and not (text.isascii() and text.isdigit()):
        raise WrongValue("neither 'auto' nor a whole number of 0 or more", value)
    return value


def _check_period(period_ns: int) -> int:
    if period_ns < DAY_NS:
        period = print_duration(period_ns)
        raise ValueError(f"retention period must be >= 24h was {period}")
    return period_ns


Mebibytes = Annotated[
    int, BeforeValidator(_mebibytes), PlainSerializer(lambda size: size / MIB)
]
ShardSize = Annotated[int | Literal["auto"], BeforeValidator(_shard_size)]
# Unlike in other sections, a duration in the limits must have a unit.
Duration = Annotated[
    int, BeforeValidator(parse_duration_ns), PlainSerializer(print_duration)
]
Time = Annotated[
    int,
    BeforeValidator(parse_time_ns),
    PlainSerializer(lambda time_ns: print_time(time_ns) if time_ns else 0),
]


class PolicySelector(Section):
    """A stream selector that gives a stream an ingestion policy."""

    selector: str = ""
    priority: int = 0


class BlockedQuery(Section):
    """A query that a tenant may not run.

    Attributes:
        tags: the same as `query_tags`, written as `name=value,name=value`.
    """

    pattern: str = ""
    regex: bool = False
    hash: NonNegativeInt = 0
    types: StringList = ()
    query_tags: Mapping[str, str] = Field(default_factory=dict)
    tags: str = ""

    @property
    def all_tags(self) -> list[tuple[str, str]]:
        pairs = (pair.strip().partition("=") for pair in self.tags.split(",") if pair)
        return [*self.query_tags.items(), *(pair[::2] for pair in pairs)]

    @cached_property
    def compiled(self) -> Any:
        """The pattern as a regular expression; None if it is none."""
        options = re2.Options()
        options.log_errors = False
        try:
            return re2.compile(self.pattern, options)
        except re2.error:
            return None


class StreamRetentionConfig(Section):
    """How long the streams that match a selector are retained."""

    selector: str = ""
    priority: int = 0
    period: Annotated[Duration, AfterValidator(_check_period)]


class _GenericFields(Section):
    fields: Mapping[
        Annotated[str, Field(pattern=r"^[a-zA-Z_][a-zA-Z0-9_]*$")], StringList
    ]


def _generic_fields(value: object) -> object:
    return _GenericFields.model_validate(value).fields if value else {}


GenericFields = Annotated[
    Mapping[str, StringList],
    BeforeValidator(_generic_fields),
    PlainSerializer(lambda fields: {"fields": fields} if fields else {}),
]

_SERVICE_LABELS = (
    "service", "app", "application", "app_name", "name", "app_kubernetes_io_name",
    "container", "container_name", "k8s_container_name", "component", "workload", "job",
    "k8s_job_name",
)  # fmt: skip
_LEVEL_FIELDS = (
    "level", "LEVEL", "Level", "log.level", "severity", "SEVERITY", "Severity",
    "SeverityText", "lvl", "LVL", "Lvl", "severity_text", "Severity_Text",
    "SEVERITY_TEXT",
)  # fmt: skip


class ShardStreams(PrometheusSection):
    """`shard_streams`: accept high-rate streams and late entries.

    Unlike Loki, we add no label to such streams.

    Attributes:
        rate_bytes: bytes per second above which a stream is spread over all ingesters.
        accepts_any_order: whether entries may arrive in any order.
    """

    without_effect: ClassVar[frozenset[str]] = frozenset(
        {"logging_enabled", "time_sharding_ignore_recent"}
    )

    enabled: bool = True
    rate_bytes: SizeBytes = Field(1536 << 10, alias="desired_rate")
    accepts_any_order: bool = Field(default=False, alias="time_sharding_enabled")

    @property
    def busy_rate_bytes(self) -> int:
        """The rate above which a stream is spread over all ingesters; 0 if disabled."""
        return self.rate_bytes if self.enabled else 0


class Limits(Section):
    """All limits of one tenant; compared by identity."""

    zero_means: ClassVar[ZeroMeans] = dict.fromkeys(
        (
            "log_level_from_json_max_depth", "max_chunks_per_query",
            "max_entries_limit_per_query", "minimum_labels_number",
            "ruler_max_rule_groups_per_tenant", "ruler_max_rules_per_rule_group",
        ),
        0,
    )  # fmt: skip

    # Pushing: rates.
    ingestion_rate_strategy: Literal["global", "local"] = "global"
    ingestion_rate_bytes: Mebibytes = Field(4 * MIB, alias="ingestion_rate_mb")
    ingestion_burst_bytes: Mebibytes = Field(6 * MIB, alias="ingestion_burst_size_mb")
    stream_rate_bytes: SizeBytes = Field(3 * MIB, alias="per_stream_rate_limit")
    stream_burst_bytes: SizeBytes = Field(15 * MIB, alias="per_stream_rate_limit_burst")
    shard_streams: Annotated[ShardStreams, ONLY_SET] = ShardStreams.model_construct()
    shard_size: ShardSize = Field("auto", alias="ingestion_tenant_shard_size")
    streams_local_max: NonNegativeInt = Field(0, alias="max_streams_per_user")
    streams_global_max: NonNegativeInt = Field(
        5000, alias="max_global_streams_per_user"
    )
    # Pushing: labels.
    label_name_bytes_max: NonNegativeInt = Field(1024, alias="max_label_name_length")
    label_value_bytes_max: NonNegativeInt = Field(2048, alias="max_label_value_length")
    label_names_max: NonNegativeInt = Field(15, alias="max_label_names_per_series")
    enforced_labels: StringList = ()
    policy_enforced_labels: Mapping[str, StringList] = Field(default_factory=dict)
    policy_stream_mapping: Mapping[str, tuple[PolicySelector, ...]] = Field(
        default_factory=dict
    )
    # Pushing: entries.
    allow_backfill: bool = True
    reject_old_samples: bool = True
    sample_age_ns_max: Duration = Field(7 * DAY_NS, alias="reject_old_samples_max_age")
    creation_grace_ns: Duration = Field(10 * MINUTE_NS, alias="creation_grace_period")
    line_bytes_max: SizeBytes = Field(256 << 10, alias="max_line_size")
    truncate_lines: bool = Field(default=False, alias="max_line_size_truncate")
    truncate_identifier: str = Field("", alias="max_line_size_truncate_identifier")
    increment_duplicate_timestamp: bool = False
    simulated_push_latency_ns: Duration = Field(0, alias="simulated_push_latency")
    allow_structured_metadata: bool = True
    metadata_bytes_max: SizeBytes = Field(
        64 << 10, alias="max_structured_metadata_size"
    )
    metadata_names_max: NonNegativeInt = Field(
        128, alias="max_structured_metadata_entries_count"
    )
    # Pushing: discovery and blocking.
    discover_service_name: StringList = _SERVICE_LABELS
    discover_log_levels: bool = True
    extended_level_detection: bool = True
    log_level_fields: Annotated[
        StringList, AfterValidator(lambda names: names or _LEVEL_FIELDS)
    ] = _LEVEL_FIELDS
    log_level_json_depth_max: NonNegativeInt = Field(
        2, alias="log_level_from_json_max_depth"
    )
    discover_generic_fields: GenericFields = Field(default_factory=dict)
    otlp_rules: Annotated[OtlpRules, ONLY_SET] = Field(
        OtlpRules.model_construct(), alias="otlp_config"
    )
    block_ingestion_until_ns: Time = Field(0, alias="block_ingestion_until")
    block_ingestion_policy_until_ns: Mapping[str, Time] = Field(
        default_factory=dict, alias="block_ingestion_policy_until"
    )
    block_ingestion_status_code: NonNegativeInt = 260
    # Querying: size and time limits.
    query_entries_max: NonNegativeInt = Field(5000, alias="max_entries_limit_per_query")
    query_series_max: NonNegativeInt = Field(500, alias="max_query_series")
    query_length_ns_max: Duration = Field(
        30 * DAY_NS + HOUR_NS, alias="max_query_length"
    )
    query_range_ns_max: Duration = Field(0, alias="max_query_range")
    query_lookback_ns_max: Duration = Field(0, alias="max_query_lookback")
    query_chunks_max: NonNegativeInt = Field(2_000_000, alias="max_chunks_per_query")
    query_bytes_read_max: SizeBytes = Field(0, alias="max_query_bytes_read")
    querier_bytes_read_max: SizeBytes = Field(0, alias="max_querier_bytes_read")
    query_timeout_ns: Duration = Field(MINUTE_NS, alias="query_timeout")
    query_matchers_max: NonNegativeInt = Field(
        1000, alias="max_streams_matchers_per_query"
    )
    tail_requests_max: NonNegativeInt = Field(10, alias="max_concurrent_tail_requests")
    required_labels: StringList = ()
    label_matchers_min: NonNegativeInt = Field(0, alias="minimum_labels_number")
    blocked_queries: tuple[BlockedQuery, ...] = ()
    allow_partial_response: bool = False
    volume_enabled: bool = True
    volume_series_max: NonNegativeInt = Field(1000, alias="volume_max_series")
    # Querying: splitting, parallelism, caches.
    query_parallelism_max: NonNegativeInt = Field(32, alias="max_query_parallelism")
    tsdb_query_parallelism_max: NonNegativeInt = Field(
        128, alias="tsdb_max_query_parallelism"
    )
    shard_bytes_max: SizeBytes = Field(600 * MIB, alias="tsdb_max_bytes_per_shard")
    queriers_per_tenant_max: NonNegativeInt = Field(0, alias="max_queriers_per_tenant")
    # Retention and deletion.
    retention_period_ns: Duration = Field(0, alias="retention_period")
    retention_stream: tuple[StreamRetentionConfig, ...] = ()
    retention_bytes: SizeBytes = 0
    deletion_mode: Literal["disabled", "filter-only", "filter-and-delete"] = (
        "filter-and-delete"
    )
    # Rules.
    rules_per_group_max: NonNegativeInt = Field(
        0, alias="ruler_max_rules_per_rule_group"
    )
    rule_groups_max: NonNegativeInt = Field(0, alias="ruler_max_rule_groups_per_tenant")
    rules_alertmanager: Annotated[AlertmanagerConfig, ONLY_SET] = Field(
        AlertmanagerConfig.model_construct(), alias="ruler_alertmanager_config"
    )
    remote_write_disabled: bool = Field(
        default=False, alias="ruler_remote_write_disabled"
    )
    remote_write_clients: Mapping[str, Annotated[RemoteWriteClientConfig, ONLY_SET]] = (
        Field(default_factory=dict, alias="ruler_remote_write_config")
    )

    _given: frozenset[str] = PrivateAttr(frozenset())
    _is_reread: bool = PrivateAttr(default=False)
    _parts: tuple[Limits, ...] = PrivateAttr(())

    def __eq__(self, other: object) -> bool:
        return self is other

    __hash__ = object.__hash__

    @property
    def given(self) -> frozenset[str]:
        """Loki's names of the limits that were set."""
        return self._given

    @property
    def is_reread(self) -> bool:
        """Whether releases up to 0.3.0 may have read another retention in the files."""
        return self._is_reread

    def as_reread(self) -> Limits:
        limits = self.model_copy()
        limits._is_reread = True  # noqa: SLF001  # same class
        return limits

    @property
    def parts(self) -> Sequence[Limits]:
        """The limits of each tenant of a query."""
        return self._parts or (self,)

    @classmethod
    def of_several(cls, each: Sequence[Limits], fields: dict[str, Any]) -> Limits:
        """Return the limits of a query over several tenants, with these fields."""
        limits = each[0].model_copy(update=fields)
        limits._parts = tuple(each)  # noqa: SLF001  # same class
        return limits

    @classmethod
    def from_mapping(
        cls, mapping: Mapping[str, Any], base: Limits | None = None
    ) -> Limits:
        """Return `base` overridden by `mapping`, whose keys are Loki's limit names.

        As in Loki, lists are replaced, and maps and most sections are merged. Without
        a value, a list or a map is empty, and any other limit stays as it is.

        Raises: ValueError, naming the limit.
        """
        check_refused({"limits_config": dict(mapping)})
        for name in mapping:
            if name not in YAML_NAMES and not is_loki_key(f"limits_config.{name}"):
                raise ValueError(unknown_key_message("limit", name, YAML_NAMES))
        base = base or cls.model_construct()
        emptied = {n: _EMPTY[n] for n in _EMPTY.keys() & mapping if mapping[n] is None}
        given, changes = without_nulls(dict(mapping)) | emptied, {}
        if known := {name: given[name] for name in given if name in YAML_NAMES}:
            try:
                read = cls.model_validate(known)
            except ValidationError as error:
                raise ValueError("; ".join(error_messages(error))) from None
            for name in known:
                old, new = (getattr(each, YAML_NAMES[name]) for each in (base, read))
                changes[YAML_NAMES[name]] = new if name in emptied else _over(old, new)
        limits = base.model_copy(update=changes)
        limits._given = frozenset(given)  # noqa: SLF001  # same class
        return limits

    def remarks(self) -> Mapping[str, str]:
        """Return a note for each configured limit that has less effect than it says."""
        found = {
            name: instead_of(f"limits_config.{name}")
            for name in sorted(self.given - YAML_NAMES.keys())
        }
        for name in _ONLY_0:
            if name in self.given and getattr(self, YAML_NAMES[name]):
                found[name] = ONLY_0
        rules = self.blocked_queries if "blocked_queries" in self.given else ()
        for number, rule in enumerate(rules):
            if rule.regex and rule.compiled is None:
                found[f"blocked_queries.{number}"] = NO_REGEX
        return found

    def to_mapping(self) -> dict[str, Any]:
        """Return every limit under Loki's name, as `from_mapping` reads it."""
        return self.model_dump(mode="json", by_alias=True)


YAML_NAMES: Mapping[str, str] = {
    field.alias or name: name for name, field in Limits.model_fields.items()
}
"""Maps Loki's names to field names."""

_EMPTY: Mapping[str, Any] = {
    field.alias or name: () if get_origin(field.annotation) is tuple else {}
    for name, field in Limits.model_fields.items()
    if get_origin(field.annotation) in {tuple, Mapping}
    and name != "discover_generic_fields"  # a section in files
}
"""The lists and maps, each with what it is without a value."""


def _over(base: Any, own: Any) -> Any:
    if isinstance(own, AlertmanagerConfig):
        return with_alertmanager(base, own)
    if isinstance(own, ShardStreams):
        return with_overrides(base, own)
    return {**base, **own} if isinstance(own, Mapping) else own


RETENTION_LIMITS = frozenset(
    {"retention_period", "retention_stream", "retention_bytes"}
)
"""The limits that control retention."""


class Overrides(Protocol):
    """The current limits, which may change between two calls."""

    def limits_of(self, tenant: str) -> Limits: ...

    @property
    def defaults(self) -> Limits: ...

    @property
    def tenants(self) -> Mapping[str, Limits]: ...


@dataclass(frozen=True, slots=True)
class StaticOverrides:
    """Limits that never change."""

    defaults: Limits = field(default_factory=Limits)
    tenants: Mapping[str, Limits] = field(default_factory=dict)

    def limits_of(self, tenant: str) -> Limits:
        return self.tenants.get(tenant, self.defaults)
