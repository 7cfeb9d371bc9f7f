"""Respond to a scan: an ingester's fragments, and what has changed since the last one.

Used on the event loop.
"""

from collections.abc import Iterator
from contextlib import suppress
from functools import partial

import numpy as np

from loki_py.cluster.protocols import Selection
from loki_py.errors import CorruptData
from loki_py.ingester.blocks.fragments import fragment_size_of, fragments_of_files
from loki_py.ingester.blocks.store import BlockStore, LocalFile, TenantPart
from loki_py.ingester.head.fragments import select_head, wanted_of
from loki_py.ingester.head.generation import IngesterState
from loki_py.ingester.head.stream_table import Refs
from loki_py.ingester.range_digests import DigestCache, Snapshot
from loki_py.model.runs import StreamRuns
from loki_py.scan.scopes import END_NS
from loki_py.scan.spec import Scan, Skipped
from loki_py.scan.versions import Changes, Position, Since


def select(
    tenant: str,
    scan: Scan,
    state: IngesterState,
    blocks: BlockStore,
    files: list[tuple[LocalFile, TenantPart]],
    digests: DigestCache,
    run: str,
) -> Selection:
    """Return the fragments that match the scan; see `IngesterClient.select`."""
    table = state.indexed_table_of(tenant)
    if table is None:
        return Selection([], changes=_changes_of_nothing(scan.since, run))
    refs = table.index.select(scan.matchers)
    wanted = wanted_of(table, refs, scan)
    size = fragment_size_of(scan)
    fragments, chunks, others = fragments_of_files(blocks, files, tenant, wanted, size)
    skipped = [others]
    heads = list(state.heads_of(tenant))
    for number, head in heads:
        selected = select_head(
            head, wanted, tenant, number, newest_first=scan.newest_first
        )
        fragments += selected.fragments
        chunks += selected.chunks_count
        skipped.append(selected.skipped)
    snapshot = Snapshot(tenant, wanted, [(n, head.held()) for n, head in heads], files)
    changes = Changes()
    if scan.since is not None:
        with suppress(CorruptData):  # the query reports it, if it needs that file
            changes = _changes_of(snapshot, scan.since, refs, run, state.open.number)
    if scan.newest_first:
        fragments.reverse()
    return Selection(
        fragments,
        blocks.packs_covered(part for _, part in files),
        chunks,
        streams=wanted.streams,
        range_digests=partial(digests.range_digests_of, snapshot),
        arrivals=partial(digests.arrivals_of, snapshot),
        are_digests_cached=digests.has_cached(snapshot),
        skipped=Skipped.total_of(skipped),
        changes=changes,
    )


def _changes_of(
    snapshot: Snapshot, since: Since, refs: Refs, run: str, generation: int
) -> Changes:
    """Return our position, and from when on the streams `refs` have changed.

    Nothing is recorded for this: heads have their rows in the order of arrival, and
    heads and block files are ordered by generation.

    Raises: CorruptData if a block file cannot be read any more.
    """
    tenant, heads, files = snapshot.tenant, snapshot.heads, snapshot.files
    held = [*(local.generation for local, _ in files), *(n for n, _ in heads)]
    rows = sum(len(head) for number, head in heads if number == generation)
    now = (Position(run, generation, rows, len(held)),)
    known = next((p for p in since.positions if p.run == run), Position(run, 0, 0, 0))
    last = known.generation if known.rows else known.generation - 1
    if sum(number <= last for number in held) != known.held_count:
        # Entries have left, and their packs may have been deleted before a querier saw
        # them.
        return Changes(now, since.start_ns)

    def new_runs() -> Iterator[StreamRuns]:
        for local, part in files:
            # A block file is sorted, so its earlier rows count as new too.
            if local.generation >= known.generation and part.max_ns >= since.start_ns:
                runs = local.file.stream_runs(tenant)
                yield StreamRuns(part.refs.take(runs.stream), runs.min_ns, runs.max_ns)
        for number, head in heads:
            if number >= known.generation:
                for batch in head.after(
                    known.rows if number == known.generation else 0
                ):
                    yield StreamRuns(
                        batch.stream, batch.timestamp_ns, batch.timestamp_ns
                    )

    from_ns = END_NS
    is_selected = np.zeros(len(snapshot.wanted.local_of_ref), np.bool_)
    is_selected[refs] = True
    for runs in new_runs():
        is_wanted = is_selected.take(runs.stream) & (runs.max_ns >= since.start_ns)
        from_ns = int(runs.min_ns.min(initial=from_ns, where=is_wanted))
    return Changes(now, max(from_ns, since.start_ns))


def _changes_of_nothing(since: Since | None, run: str) -> Changes:
    """Like `_changes_of`, for a tenant that has no streams here."""
    if since is None:
        return Changes()
    had_entries = any(each.run == run for each in since.positions)
    return Changes((), since.start_ns if had_entries else END_NS)
