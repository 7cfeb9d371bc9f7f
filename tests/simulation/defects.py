"""Bugs that the store once had, or could have; `--defect` injects one of them.

They show that random histories find real bugs: no history is written to trigger them.
"""

import asyncio
from collections import Counter
from pathlib import Path
from unittest.mock import patch

from loki_py.chunks.block.reader import BlockFile
from loki_py.compaction.cleaning import Cleaner
from loki_py.holders.claims.own import OwnClaims
from loki_py.holders.repairer import Repairer
from loki_py.ingester.head.fragments import HeadFragment
from loki_py.ingester.wal.segment_file import segment_numbers, segment_path
from loki_py.logql.shapes.match_rule import samples_of
from loki_py.scan.scopes import END_NS
from loki_py.storage.listings import Position

_open_block_file = BlockFile.__init__
_key_of_head = HeadFragment.cache_key.fget


def _name_by_generation(file: BlockFile, *args: object, **options: object) -> None:
    _open_block_file(file, *args, **options)
    file.id = f"{file.header.generation:026d}"


def _delete_by_number(wal_folder: Path, files) -> None:
    last = max((local.file.header.segment_max for local in files), default=0)
    for number in segment_numbers(wal_folder):
        if number <= last:
            segment_path(wal_folder, number).unlink()


def _undo_alone(cleaner: Cleaner) -> None:
    for merge in cleaner.catalog.open_merges():
        if bad := cleaner._bad_packs(merge, checks_all=True):
            without = cleaner.catalog.replaceable(bad)
            cleaner._undo(merge, min(bad.values()), without=without)


_cover, _claiming = OwnClaims.cover, set()


async def _claim_later(claims: OwnClaims, oldest_ns) -> tuple:
    _claiming.add(task := asyncio.create_task(_cover(claims, oldest_ns)))
    task.add_done_callback(_claiming.discard)
    return ()


class _Anybody(str):
    __slots__ = ()

    def __ne__(self, _other: object) -> bool:
        return False


def _longest_only(digests, _arrivals, numbers):
    places = [
        [*zip(own[each.stream].tolist(), each.slice.tolist(), strict=True)]
        for each, own in zip(digests, numbers, strict=True)
    ]
    most = Counter()
    for each, own in zip(digests, places, strict=True):
        most |= Counter(dict(zip(own, each.count.tolist(), strict=True)))
    return [
        each.take(each.count == [most[place] for place in own])
        for each, own in zip(digests, places, strict=True)
    ]


def _pages_with_tokens(request, _what):
    yield (page := request(Position()))
    while page.token:
        yield (page := request(Position(page.token)))


def _undoubted_samples(shapes, automaton):
    doubts, samples = samples_of(shapes, automaton)
    return doubts._replace(verdict=0 * doubts.verdict), samples


DEFECTS: dict[str, dict[str, object]] = {
    # Flush records identify block files by generation number, and those numbers can be
    # reused.
    "reused-block-number": {
        "chunks.block.reader.BlockFile.__init__": _name_by_generation
    },
    # Startup deletes all WAL segments up to the newest segment that a block file
    # covers, including unreplayed segments.
    "unread-wal-segments": {"ingester.service.delete_cut_segments": _delete_by_number},
    # A processed delete request keeps applying forever, so it also destroys packs that
    # were restored from a backup.
    "restore-after-delete": {
        "compaction.cleaning.Cleaner.erased": lambda _: frozenset()
    },
    # No repair starts when an ingester comes back with a different disk.
    "empty-disk": {"holders.repairs.cause_of": lambda *_, **__: None},
    # Entries are assumed to have the current replication factor, not the one they were
    # written with.
    "raised-factor": {
        "holders.read_quorum.placement_of": lambda _, configured: configured,
        "ring.desc.Placement.covers": lambda *_: True,
        "ring.desc.Placement.weakest": lambda _before, now: now,
    },
    # A process serves calls that are meant for the previous owner of its address.
    "reused-address": {
        "app.member.serving._ThisCallee.identity": property(lambda _: _Anybody())
    },
    "no-wal-fsync": {"ingester.wal.log.SegmentWriter._sync_now": lambda *_: None},
    "one-replica": {"distributor.quorum.quorum_of": lambda _: 1},
    # An ingester signs a repair marker before queriers can have seen its flush.
    "early-signature": {
        "app.member.cluster.Repairer": lambda *a, **options: Repairer(
            *a, **options | {"index_s": 0}
        )
    },
    "cache-key-without-tenant": {
        "ingester.head.fragments.HeadFragment.cache_key": property(
            lambda fragment: _key_of_head(fragment).partition("/")[2]
        )
    },
    # A push is acknowledged while its claim is still being written.
    "late-claim": {"holders.claims.own.OwnClaims.cover": _claim_later},
    # A claim is narrowed as soon as the flush has ended.
    "early-dropped-claim": {
        "app.member.ring_ingester.OwnClaims": lambda *a, **options: OwnClaims(
            *a, **options | {"index_lag_ns": 0}
        ),
        "ingester.flush.hot_tier.HotTier.is_visible": lambda *_: True,
    },
    # Claims count without their voucher, so also those of a snapshot of etcd.
    "unvouched-claims": {"holders.claims.reader.has_voucher": lambda *_: True},
    # A refresh assumes that no line is older than its last run.
    "no-late-lines": {"scan.versions.Version.changed_from_ns": lambda *_: END_NS},
    # Of two replicas that differ, the one with fewer entries is taken to lag.
    "lag-by-count": {"cluster.replicas.assignment.without_lagging": _longest_only},
    "stale-worker-index": {
        "app.children.worker.WiredWorker.index_changed": lambda *_: None
    },
    "stale-worker-deletes": {
        "app.children.worker.WiredWorker.deletions_changed": lambda *_: None
    },
    "unchecked-store": {"storage.identity.CheckedStore._difference": lambda *_: ""},
    # An ingester trusts etcd, even if that was emptied or the disk was used alone.
    "no-disk-history": {"holders.history_files.HistoryFiles.read": lambda _: None},
    # A backup takes on the state of its store, whatever that has lost.
    "mirroring-backup": {
        "backup.losses.Comparison.check": lambda _: None,
        "backup.losses.Comparison.losses": lambda *_: {},
    },
    # A lost pack undoes the merge that wrote it, but not later ones that have kept it.
    "undo-one-merge": {"compaction.cleaning.Cleaner._bring_back_sources": _undo_alone},
    # A flush counts as stored once its uploads were acknowledged.
    "believed-flush": {
        "ingester.flush.flusher.put_confirmed": lambda store, *what: store.put(*what),
        "ingester.flush.checks.FlushChecks.absent": lambda *_, **__: set(),
    },
    # Whatever a listing lacks was removed on purpose.
    "no-ledger": {
        "storage.ledger.Ledger.keep": lambda *_: None,
        "compaction.audit.Audit._unknown_of": lambda *_: {},
    },
    # A listing ends with the first page that has no token.
    "believed-listing": {"storage.listings.whole_listing": _pages_with_tokens},
    # A line filter takes one line of a shape for all, whatever its variables hold.
    "wrong-shape-rule": {"logql.stages.line_filter.samples_of": _undoubted_samples},
}
"""For each defect: the attributes of `loki_py` to patch, and their replacements."""


def inject(name: str) -> None:
    for target, replacement in DEFECTS[name].items():
        patch(f"loki_py.{target}", replacement).start()
