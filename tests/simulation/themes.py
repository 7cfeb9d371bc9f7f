"""The themes of random histories; consecutive seeds take them in turn.

A bug often needs several related steps in one history, such as a backup, a delete
request and a restore. If every kind of step is drawn on its own, few histories have all
of them, and each new kind makes that rarer.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field


@dataclass(frozen=True)
class Theme:
    """What a history concentrates on; it draws other steps too.

    Attributes:
        nodes: the choices for the number of processes.
        kinds: the steps that it always has, and more often than other histories.
        boost: a further factor for the weights of those steps, if they are very rare.
        factors: the choices for the replication factor, as far as the nodes allow.
        eager_share: the fraction of its seeds that flush and compact early. Most faults
            of disks and of the ring affect only unflushed lines.
        settings: the choices for settings that it always overrides.
        thresholds: the choices for constants that most of its seeds change.
        turns: how many consecutive seeds have it; a single process runs quickly.
    """

    nodes: Sequence[int]
    kinds: Sequence[str] = ()
    boost: int = 1
    factors: Sequence[int] = (1, 1, 2, 3, 3, 3, 3, 5)
    eager_share: float = 0.15
    settings: Mapping[str, Sequence[str]] = field(default_factory=dict)
    thresholds: Mapping[str, Sequence[int]] = field(default_factory=dict)
    turns: int = 1


KEPT_PACKS = {
    "compaction.schedule.TINY_PACK_SHARE": (0,),
    "compaction.schedule.SETTLED_RATIO": (0,),
}
"""With these, merges keep even tiny packs, so that chains of merges share them."""

THEMES = {
    "clients": Theme(
        nodes=(1, 1, 1, 1, 3),
        kinds=(
            "use_alike", "push_again", "push_lines", "send_syslog", "tail", "refresh",
        ),
        thresholds={"ingester.head.head.SECTION_BYTES": (300,)},  # so heads are cached
    ),
    "accidents": Theme(
        nodes=(1, 1, 1, 1, 3),
        kinds=(
            "flush", "compact", "lose_index_file", "lose_merged_pack",
            "put_foreign_object", "empty_overrides", "jump_clock", "limit_size",
            "restart_all", "crash", "lose_flush", "bucket_lies", "mistype_retention",
            "lose_packs", "damage_block_file", "lose_segment",
        ),
        eager_share=0.5,
        thresholds=KEPT_PACKS,
    ),
    "volumes": Theme(
        nodes=(1,),
        kinds=(
            "flush", "mount_late", "back_up_disk", "back_up_damaged", "restore_disk",
            "disk_trouble",
        ),
        turns=2,
    ),
    "removal": Theme(
        nodes=(1, 1, 1, 1, 2, 3),
        kinds=(
            "flush", "compact", "delete", "cancel", "set_retention",
            "back_up_objects", "restore_objects", "lose_merged_pack", "refresh",
            "lose_flush", "lose_packs", "lose_delete_object",
        ),
        eager_share=0.5,
        settings={"compactor.delete_request_cancel_period": ("1s", "10s")},
        thresholds=KEPT_PACKS,
    ),
    "scaling": Theme(
        nodes=(3, 3, 4),
        kinds=(
            "add_node", "remove_node", "forget_node", "set_factor", "reuse_address",
        ),
        factors=(1, 1, 1, 2, 3),
    ),
    "replicas": Theme(
        nodes=(3, 3, 3, 4),
        kinds=("lose_disk", "maintain", "tolerate"),
        factors=(1, *[3] * 9),
    ),
    "mistakes": Theme(
        nodes=(2, 3, 3),
        kinds=(
            "use_other_bucket", "misconfigure", "rename_node", "run_alone",
            "empty_etcd", "reuse_address",
        ),
    ),
    "outages": Theme(
        nodes=(1, 2, 3, 3, 4),
        kinds=(
            "crash", "partition", "network_trouble", "bucket_trouble", "etcd_trouble",
            "pause", "watch", "bucket_lies",
        ),
        eager_share=0.35,
    ),
    "absences": Theme(
        nodes=(2, 3, 3, 4, 4, 5),
        kinds=("lose_replicas", "lose_at_once", "claim_in_outage"),
        boost=4,
        factors=(1, 1, 2, 3, 3, 3),
        eager_share=0.3,
    ),
    "anything": Theme(nodes=(1, 1, 1, 2, 3, 4, 5, 6, 6, 9), eager_share=0.35),
}  # fmt: skip


def theme_of(seed: int) -> Theme:
    turns = [each for each in THEMES.values() for _ in range(each.turns)]
    return turns[seed % len(turns)]
