"""The limit `otlp_config`: which OpenTelemetry attributes become labels or metadata.

Rules match attribute names as clients send them, with dots. The first rule that matches
an attribute decides.
"""

from enum import Enum
from functools import lru_cache
from typing import Self

import re2
from pydantic import Field, model_validator

from loki_py.config.sections import Section, StringList

DEFAULT_LABELS = (
    "service.name", "service.namespace", "service.instance.id",
    "deployment.environment", "deployment.environment.name", "cloud.region",
    "cloud.availability_zone", "k8s.cluster.name", "k8s.namespace.name",
    "k8s.pod.name", "k8s.container.name", "container.name", "k8s.replicaset.name",
    "k8s.deployment.name", "k8s.statefulset.name", "k8s.daemonset.name",
    "k8s.cronjob.name", "k8s.job.name",
)  # fmt: skip
"""Resource attributes that are labels by default."""

RULES_CACHED_MAX = 1_000
"""The size of the cache of derived rules. Returning the same rules object matters,
because decoders drop their cached resources when the object changes."""


class OtlpAction(Enum):
    """What an attribute becomes."""

    LABEL = "index_label"
    METADATA = "structured_metadata"
    DROP = "drop"


class OtlpRule(Section):
    """An action and the attributes that it applies to.

    Attributes:
        regex: matches whole names; "" matches none.
    """

    action: OtlpAction = OtlpAction.METADATA
    attributes: StringList = ()
    regex: str = ""

    @model_validator(mode="after")
    def _check(self) -> Self:
        try:
            re2.compile(self.regex)
        except re2.error as error:
            raise ValueError(f"regex {self.regex!r}: {error}") from None
        if bool(self.attributes) == bool(self.regex):
            raise ValueError("a rule has either attributes or a regex")
        return self

    def names(self, attribute: str) -> bool:
        if attribute in self.attributes:
            return True
        return bool(self.regex) and re2.fullmatch(self.regex, attribute) is not None


class ResourceRules(Section):
    """Rules for the attributes of resources.

    Attributes:
        ignore_defaults: if true, DEFAULT_LABELS do not become labels automatically.
    """

    ignore_defaults: bool = False
    attributes_config: tuple[OtlpRule, ...] = ()


class OtlpRules(Section):
    """The rules of one tenant.

    Attributes:
        severity_text_as_label: whether a record's severity text is a label.
    """

    resource_attributes: ResourceRules = ResourceRules.model_construct()
    scope_attributes: tuple[OtlpRule, ...] = ()
    log_attributes: tuple[OtlpRule, ...] = ()
    severity_text_as_label: bool = False

    @model_validator(mode="after")
    def _check(self) -> Self:
        if any(rule.action is OtlpAction.LABEL for rule in self.scope_attributes):
            raise ValueError("scope attributes can not be index_label")
        return self

    def of_resource(self, attribute: str) -> OtlpAction:
        rules = self.resource_attributes
        if not rules.ignore_defaults and attribute in DEFAULT_LABELS:
            return OtlpAction.LABEL
        return _action_of(rules.attributes_config, attribute)

    def of_scope(self, attribute: str) -> OtlpAction:
        return _action_of(self.scope_attributes, attribute)

    def of_log(self, attribute: str) -> OtlpAction:
        return _action_of(self.log_attributes, attribute)


class DefaultOtlpRules(Section):
    """`distributor.otlp_config`: the resource attributes that are labels by default."""

    labels: StringList = Field(
        DEFAULT_LABELS, alias="default_resource_attributes_as_index_labels"
    )

    def applied_to(self, rules: OtlpRules) -> OtlpRules:
        """Return a tenant's rules with these labels in place of DEFAULT_LABELS."""
        is_unaffected = rules.resource_attributes.ignore_defaults
        if is_unaffected or self.labels == DEFAULT_LABELS:
            return rules
        return _with_labels(rules, self.labels)


@lru_cache(RULES_CACHED_MAX)
def _with_labels(rules: OtlpRules, labels: tuple[str, ...]) -> OtlpRules:
    first = OtlpRule.model_construct(action=OtlpAction.LABEL, attributes=labels)
    resource = ResourceRules.model_construct(
        ignore_defaults=True,
        attributes_config=(first, *rules.resource_attributes.attributes_config),
    )
    return rules.model_copy(update={"resource_attributes": resource})


def _action_of(rules: tuple[OtlpRule, ...], attribute: str) -> OtlpAction:
    for rule in rules:
        if rule.names(attribute):
            return rule.action
    return OtlpAction.METADATA
