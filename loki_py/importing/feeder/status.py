"""Report the status of this process's feeder, for its HTTP route."""

from dataclasses import dataclass
from typing import Any

import msgspec

from loki_py.importing.feeder.listing import Lister
from loki_py.importing.feeder.reader import ObjectOutcome
from loki_py.importing.feeder.service import Feeder
from loki_py.importing.feeder.sqs import SqsConsumer
from loki_py.importing.notes import Skip

QUARANTINED_SHOWN_MAX = 100


@dataclass(frozen=True, slots=True)
class FeederParts:
    """The services of a feeder."""

    feeder: Feeder
    lister: Lister
    queue: SqsConsumer | None

    async def status(self) -> dict[str, Any]:
        """Return the status; raise Unavailable if the quarantine cannot be read."""
        feeder = self.feeder
        quarantined = await feeder.quarantined(QUARANTINED_SHOWN_MAX)
        quarantined_count = await feeder.count_quarantined()
        return {
            "objects": {each.value: feeder.outcomes[each] for each in ObjectOutcome},
            "reading": [
                {
                    "object": str(each.ref),
                    "tenant": each.route.tenant,
                    "size_bytes": each.version.size_bytes if each.version else 0,
                    "read_bytes": each.notes.read_bytes,
                    "stored": each.result.stored,
                }
                for each in feeder.readings.values()
            ],
            "listings": [
                {"prefix": str(prefix), **msgspec.to_builtins(listing)}
                for prefix, listing in self.lister.listings.items()
            ],
            "lines": {
                "read": feeder.lines.read,
                "entries": feeder.lines.entries,
                "joined": feeder.lines.joined,
                "skipped": {
                    why.name.lower(): feeder.lines.skipped[why] for why in Skip
                },
            },
            "warnings": [
                {"object": str(ref), "warnings": warnings}
                for ref, warnings in reversed(feeder.warnings)
            ],
            "last_error": feeder.last_error,
            "sqs_error": self.queue.error if self.queue else "",
            "quarantined_count": quarantined_count,
            "quarantined": msgspec.to_builtins(quarantined),
        }
