"""The setting and the remedy for each refusal (docs/reference/refusals.md)."""

from collections.abc import Mapping
from typing import NamedTuple

from loki_py.cluster.protocols import (
    PER_STREAM_RATE_LIMIT,
    STREAM_LIMIT,
    TOO_FAR_BEHIND,
)
from loki_py.distributor import refusals

LIMITS = "limits_config."
"""The prefix of the settings that tenants can override."""


class Remedy(NamedTuple):
    """What to do about a refusal, besides changing the setting if there is one."""

    setting: str
    advice: str


REMEDIES: Mapping[str, Remedy] = {
    refusals.RATE_LIMITED: Remedy(
        f"{LIMITS}ingestion_rate_mb",
        "Clients retry for a while. Send less, or raise the rate and the burst size.",
    ),
    PER_STREAM_RATE_LIMIT: Remedy(
        f"{LIMITS}per_stream_rate_limit",
        "Clients retry for a while. Divide the stream by a further label.",
    ),
    STREAM_LIMIT: Remedy(
        f"{LIMITS}max_global_streams_per_user",
        "Remove the label with the most values from the sender. The old streams count "
        "for ingester.chunk_idle_period, unless an administrator runs `loki-py "
        "release-streams`.",
    ),
    refusals.TOO_OLD: Remedy(
        f"{LIMITS}reject_old_samples_max_age",
        "Check the sender's clock and time format. `loki-py import` takes any age.",
    ),
    refusals.EXPIRED: Remedy(
        f"{LIMITS}retention_period",
        "No query would return these lines. Raise the period, or that of their "
        "retention_stream.",
    ),
    refusals.DELETED: Remedy(
        "",
        "No query would return these lines. To take them, run `loki-py delete cancel "
        "--force ID`, and send them again.",
    ),
    refusals.TOO_NEW: Remedy(
        f"{LIMITS}creation_grace_period",
        "Check the clocks and time zones of the sender and of the store.",
    ),
    TOO_FAR_BEHIND: Remedy(
        "ingester.unordered_writes_window",
        "The stream has much newer lines. Give each sender a label of its own, and "
        "use `loki-py import` for old files.",
    ),
    refusals.LINE_TOO_LONG: Remedy(
        f"{LIMITS}max_line_size",
        "Shorten the lines, or set limits_config.max_line_size_truncate.",
    ),
    refusals.MISSING_LABELS: Remedy("", "Give the stream at least one label."),
    refusals.INVALID_LABELS: Remedy(
        "", "Use only letters, digits and underscores in the names of labels."
    ),
    refusals.DUPLICATE_LABEL_NAMES: Remedy("", "Send each label once."),
    refusals.MAX_LABEL_NAMES: Remedy(
        f"{LIMITS}max_label_names_per_series",
        "Move some labels into structured metadata, or drop them.",
    ),
    refusals.LABEL_NAME_TOO_LONG: Remedy(
        f"{LIMITS}max_label_name_length", "Rename the label, or drop it."
    ),
    refusals.LABEL_VALUE_TOO_LONG: Remedy(
        f"{LIMITS}max_label_value_length",
        "Move the label into structured metadata, or drop it.",
    ),
    refusals.MISSING_ENFORCED_LABELS: Remedy(
        f"{LIMITS}enforced_labels", "Add the required labels at the sender."
    ),
    refusals.METADATA_DISALLOWED: Remedy(
        f"{LIMITS}allow_structured_metadata", "Send no structured metadata."
    ),
    refusals.METADATA_TOO_LARGE: Remedy(
        f"{LIMITS}max_structured_metadata_size", "Drop the largest attributes."
    ),
    refusals.METADATA_TOO_MANY: Remedy(
        f"{LIMITS}max_structured_metadata_entries_count", "Drop some attributes."
    ),
    refusals.BLOCKED: Remedy(
        f"{LIMITS}block_ingestion_until", "An operator has blocked the tenant."
    ),
    refusals.BLOCKED_POLICY: Remedy(
        f"{LIMITS}block_ingestion_policy_until", "An operator has blocked the streams."
    ),
    refusals.BODY_TOO_LARGE: Remedy(
        "distributor.max_recv_msg_size", "Make the sender's batches smaller."
    ),
    refusals.INVALID_REQUEST: Remedy(
        "", "Check the sender's URL and format; its log has the store's response."
    ),
    refusals.UNAUTHORIZED: Remedy(
        "", "Give the sender a valid token, and a tenant in X-Scope-OrgID."
    ),
    refusals.FORBIDDEN: Remedy(
        "security.tokens", "Give the token the scope write, and the sender's tenant."
    ),
}

UNKNOWN = Remedy("", "")
"""For a reason that only a newer member knows."""
