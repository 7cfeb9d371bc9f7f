"""Quotas of memory that hold for the main process and its workers together.

The amounts are a table in shared memory, with a column for each process. A process
writes only its own column, and adds an amount before it checks the sum. So no lock is
needed, which a killed worker could leave behind.
"""

import mmap
from collections.abc import Hashable
from functools import partial
from zlib import crc32

import numpy as np

from loki_py.base.runtime.scheduler import Quota, Quotas
from loki_py.base.system.shared_memory import Address, SharedMemory

ROWS = 4_096
"""A quota's first row has its totals. Tenants share the other rows by a hash, and those
that collide count as one tenant."""


class QuotaTable:
    """The table, as one process has mapped it. The main process has number 0."""

    def __init__(self, address: Address, owned: SharedMemory | None = None) -> None:
        self.address, self._owned = address, owned
        with address.opened() as path, path.open("r+b") as file:
            cells = np.frombuffer(mmap.mmap(file.fileno(), 0), np.int64)
        self._cells = cells.reshape(len(Quotas._fields), ROWS, -1)

    @classmethod
    def new(cls, workers_count: int) -> QuotaTable:
        cells_count = len(Quotas._fields) * ROWS * (workers_count + 1)
        memory = SharedMemory([bytes(8 * cells_count)])
        return cls(memory.address, memory)

    def quotas_of(self, process: int) -> Quotas:
        return Quotas(
            *(partial(_SharedQuota, q.ravel().data, process) for q in self._cells)
        )

    def release(self, process: int) -> None:
        """Free all that a process held when it ended."""
        self._cells[..., process] = 0


class _SharedQuota(Quota):
    def __init__(
        self, cells: memoryview, process: int, total: int, *, each_max: int = 0
    ) -> None:
        super().__init__(total, each_max=each_max)
        self._cells, self._process, self._width = cells, process, len(cells) // ROWS

    @property
    def taken(self) -> int:
        return sum(self._cells[: self._width])

    def _add(self, tenant: Hashable, amount: int) -> int:
        first = (1 + crc32(str(tenant).encode()) % (ROWS - 1)) * self._width
        self._cells[self._process] += amount
        self._cells[first + self._process] += amount
        return sum(self._cells[first : first + self._width])
