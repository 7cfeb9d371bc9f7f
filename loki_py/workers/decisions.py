"""A decision by shapes and its outcome, in the form in which processes send them.

Each process has its own footers and its own plan of the query, so neither is sent.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any, NamedTuple, cast

from loki_py.chunks.pack.footer import ShapeBlockRef
from loki_py.chunks.pack.selection import PackSelection
from loki_py.errors import DataUnreadable
from loki_py.index.files import PackRef
from loki_py.querier.plan.hot_flushes import HotPack
from loki_py.querier.plan.pack_fragments import RowGroups
from loki_py.querier.plan.shapes import Decision, Outcome, Shaped, ShapeStep
from loki_py.querier.sources.pack_readers import CachingReader, SidecarReader
from loki_py.scan.spec import ReadStats, Scan

_LEFT_OUT: Any = None


class _SentPart(NamedTuple):
    """A `Shaped`; `References` leaves out the footer of its selections."""

    pack: PackRef
    block: ShapeBlockRef
    rows: PackSelection
    rest: PackSelection
    copy: HotPack | None


class SentDecision(NamedTuple):
    """A `Decision`. Either all of its parts are in the hot tier, or none is."""

    step: ShapeStep
    parts: Sequence[_SentPart]
    replaces_lines: bool

    @classmethod
    def of(cls, decision: Decision) -> "SentDecision":
        parts = [
            _SentPart(own.ref, block, own.rows, rest, cast("HotPack | None", own.copy))
            for block, own, rest in decision.parts
        ]
        step = replace(decision.step, query=_LEFT_OUT)
        return cls(step, parts, decision.replaces_lines)

    def restored(self, scan: Scan, store: CachingReader) -> Decision:
        """Blocking; raises DataUnreadable or Unavailable."""
        reader = self._sidecars(store) if self.parts[0].copy else store
        packs = [*dict.fromkeys(part.pack for part in self.parts)]
        footers = dict(zip(packs, reader.footers(packs, ReadStats()), strict=True))
        parts = []
        for pack, block, rows, rest, copy in self.parts:
            footer = footers[pack]
            groups = RowGroups(reader, pack, replace(rows, footer=footer), copy=copy)
            parts.append(Shaped(block, groups, replace(rest, footer=footer)))
        assert scan.shapes is not None
        step = replace(self.step, query=scan.shapes)
        return Decision(step, parts, self.replaces_lines)

    def _sidecars(self, store: CachingReader) -> SidecarReader:
        reader = SidecarReader(store.caches)
        for part in self.parts:
            assert part.copy is not None
            tenant = part.pack.key.partition("/")[0]
            if reader.sidecar_at(tenant, part.copy.path) is None:
                raise DataUnreadable(f"sidecar {part.pack.key} cannot be opened")
        return reader


class SentOutcome(NamedTuple):
    """An `Outcome`, as lists in the order of the decision's parts, and its cost."""

    left: Sequence[PackSelection]
    partials: Sequence[Sequence[object] | None]
    stats: ReadStats

    @classmethod
    def of(
        cls, decision: Decision, outcome: Outcome, stats: ReadStats
    ) -> "SentOutcome":
        parts = decision.parts
        left = [replace(outcome.left[p], footer=_LEFT_OUT, streams=()) for p in parts]
        return cls(left, [*map(outcome.partials.get, parts)], stats)

    def restored(self, decision: Decision) -> Outcome:
        outcome = Outcome()
        each_part = zip(decision.parts, self.left, self.partials, strict=True)
        for part, left, partials in each_part:
            rows = part.groups.rows
            outcome.left[part] = replace(left, footer=rows.footer, streams=rows.streams)
            if partials is not None:
                outcome.partials[part] = partials
        return outcome
