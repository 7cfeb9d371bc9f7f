"""The streams of syslog messages: one per host and program, up to a limit. Pure."""

from collections import OrderedDict
from collections.abc import Mapping
from dataclasses import dataclass

from loki_py.base.time_units import HOUR_NS
from loki_py.model.labels import LabelSet

NO_PROGRAM, OVERFLOW = "syslog", "syslog_overflow"

IDLE_NS = HOUR_NS
"""A stream without messages for this long makes room for a new one."""


@dataclass(slots=True, eq=False)
class SyslogStream:
    """A stream, when it last got a message, and its newest timestamp."""

    labels: LabelSet
    used_ns: int = 0
    newest_ns: int = 0


class SyslogStreams:
    """The streams in use.

    Attributes:
        overflow: takes the messages for which there is no room.
    """

    def __init__(self, labels: Mapping[str, str], count_max: int) -> None:
        self._labels, self._count_max = labels, count_max
        self._by_name: OrderedDict[str, SyslogStream] = OrderedDict()
        self.overflow = SyslogStream(LabelSet.of({**labels, "service_name": OVERFLOW}))

    def get(self, name: str, now_ns: int) -> SyslogStream:
        """Return the stream for a host and a program, which a space separates."""
        streams = self._by_name
        if name not in streams:
            if len(streams) >= self._count_max:
                if now_ns - next(iter(streams.values())).used_ns < IDLE_NS:
                    return self.overflow
                streams.popitem(last=False)
            host, _, program = name.partition(" ")
            own = {"host": host, "service_name": program or NO_PROGRAM}
            streams[name] = SyslogStream(LabelSet.of({**self._labels, **own}))
        streams.move_to_end(name)
        streams[name].used_ns = now_ns
        return streams[name]
