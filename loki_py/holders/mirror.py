"""The last known holder keys, and the revisions of the claims' headers."""

from typing import Never, assert_never

from loki_py.base.runtime.clock import Clock
from loki_py.holders.desc import Key, RepairMarker
from loki_py.holders.encoding import decode_key, encode_key
from loki_py.ring.key_mirror import Correction, KeyMirror
from loki_py.ring.settings import RingSettings


class HolderMirror(KeyMirror[Key]):
    """The holders and repair markers of a ring."""

    def __init__(self, ring: RingSettings, clock: Clock) -> None:
        super().__init__(ring.of_holders, clock, decode_key, encode_key)

    def corrections(self) -> list[Correction[Key]]:
        """Return the writes that correct a rolled-back store; repair markers last."""
        found = super().corrections()
        return sorted(found, key=lambda each: isinstance(each.value, RepairMarker))

    def _is_current(self, stored: Key, known: Key | None) -> bool:
        # A marker that comes back is kept, since repeating a repair does no harm.
        is_back = known is None and isinstance(stored, RepairMarker)
        return is_back or super()._is_current(stored, known)


class HeaderMirror(KeyMirror[Never]):
    """Only the revisions of the claims' headers, which reveal every lost claim."""

    def __init__(self, ring: RingSettings, clock: Clock) -> None:
        super().__init__(ring.of_headers, clock, lambda _: None, assert_never)
