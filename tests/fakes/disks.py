"""A disk with injectable faults: errors, stalls and short writes."""

import errno
import os
import threading

from loki_py.ingester.wal.segment_file import Disk


class FakeDisk:
    """Writes to the real disk unless a fault is set.

    Attributes:
        sync_error, write_error: if set, raised by every sync or write, respectively.
        taken_max: the most bytes that one write stores. If `write_error` is also set,
            it is raised after those bytes are stored.
        gate: syncs block until this event is set.
        syncs: the number of successful syncs.
    """

    def __init__(self):
        self.sync_error = None
        self.write_error = None
        self.taken_max = None
        self.gate = threading.Event()
        self.gate.set()
        self.sync_began = threading.Event()
        self.syncs = 0
        self.writes = 0
        self.calls = Disk(writev=self._writev, sync=self._sync)

    def fill_up(self):
        self.write_error = OSError(errno.ENOSPC, "No space left on device")

    def make_room(self):
        self.write_error = None

    def _writev(self, descriptor, buffers):
        self.writes += 1
        if self.taken_max is not None:
            data = b"".join(bytes(memoryview(buffer)) for buffer in buffers)
            taken = os.write(descriptor, data[: self.taken_max])
            if self.write_error:
                raise self.write_error
            return taken
        if self.write_error:
            raise self.write_error
        return os.writev(descriptor, buffers)

    def _sync(self, descriptor):
        self.sync_began.set()
        self.gate.wait()
        if self.sync_error:
            raise self.sync_error
        os.fdatasync(descriptor)
        self.syncs += 1
