"""Linux-specific system calls, each with a fallback for other systems.

Besides `resources`, no other module makes such calls. Each function checks at call time
whether its call exists, so tests can simulate its absence. The fallbacks are meant for
macOS, sandboxes and portable builds of Python, and are tested on Linux only.
"""

import ctypes
import errno
import fcntl
import mmap
import os
import signal
import socket
import struct
import sys
import threading
from contextlib import suppress
from pathlib import Path

from loki_py.base.system.resources import lines_of

IS_LINUX = sys.platform == "linux"

_MADV_POPULATE_READ = 22
"""The `madvise` flag that pages in a mapping (EINVAL before Linux 5.14)."""

_EHWPOISON = 133
_PR_SET_PDEATHSIG = 1
_UNSUPPORTED = frozenset({errno.ENOTSUP, errno.ENOTTY, errno.EINVAL})

_TCP_NOTSENT_LOWAT = 25
_SO_MEMINFO, _MEMINFO_DROPS = 55, struct.Struct("32xI")

_madvise = ctypes.CDLL(None, use_errno=True).madvise
_madvise.argtypes = [ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int]


def sync_file(descriptor: int) -> None:
    """Make a file or folder durable, with its attributes. Raises: OSError.

    On macOS `fsync` leaves the data in the drive's cache; `F_FULLFSYNC` does not.
    """
    if (full_sync := getattr(fcntl, "F_FULLFSYNC", None)) is not None:
        try:
            fcntl.fcntl(descriptor, full_sync)
        except OSError as error:
            # Some network file systems do not support F_FULLFSYNC; use fsync there.
            if error.errno not in _UNSUPPORTED:
                raise
        else:
            return
    os.fsync(descriptor)


def sync_data(descriptor: int) -> None:
    """Make a file's bytes and length durable. Raises: OSError."""
    if hasattr(os, "fdatasync") and not hasattr(fcntl, "F_FULLFSYNC"):
        os.fdatasync(descriptor)
    else:
        sync_file(descriptor)


def drop_cached(descriptor: int, length: int) -> None:
    """Advise the system that the start of a file will not be read soon."""
    if hasattr(os, "posix_fadvise"):
        with suppress(OSError):
            os.posix_fadvise(descriptor, 0, length, os.POSIX_FADV_DONTNEED)


def is_cached(descriptor: int, offset: int) -> bool:
    """Return whether a byte of a file is in memory; False if the system cannot tell."""
    if not hasattr(os, "RWF_NOWAIT"):
        return False
    try:
        return os.preadv(descriptor, [bytearray(1)], offset, os.RWF_NOWAIT) == 1
    except OSError, NotImplementedError:  # not cached, or the system cannot tell
        return False


def read_pages(address: int, length: int) -> bool | None:
    """Read mapped pages without SIGBUS; return whether all could be read.

    Returns None if the system cannot tell.
    """
    if not IS_LINUX:
        return None
    if _madvise(address, length, _MADV_POPULATE_READ) == 0:
        return True
    return False if ctypes.get_errno() in {errno.EFAULT, _EHWPOISON} else None


def release_pages(address: int, length: int) -> None:
    """Advise the system that mapped pages of a file are not needed."""
    if hasattr(mmap, "MADV_DONTNEED"):
        _madvise(address, length, mmap.MADV_DONTNEED)


def lower_thread_priority(niceness: int) -> None:
    """Raise this thread's niceness above the process's; only Linux supports that."""
    if IS_LINUX:
        with suppress(OSError):  # the thread may have inherited a higher niceness
            own = os.getpriority(os.PRIO_PROCESS, os.getpid()) + niceness
            os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), own)


def yield_to_parent() -> None:
    """Have Linux kill this process when its parent ends, and first if memory is short.

    The parent must have started it from a thread that lasts as long as the parent.
    """
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
    with suppress(OSError):  # a sandbox may lack the file
        Path("/proc/self/oom_score_adj").write_text("1000")


def dropped_datagrams(bound: socket.socket) -> int:
    """Return how many datagrams the kernel has dropped, modulo 2**32; 0 if unknown."""
    try:
        found = bound.getsockopt(socket.SOL_SOCKET, _SO_MEMINFO, _MEMINFO_DROPS.size)
        return int(_MEMINFO_DROPS.unpack(found)[0])
    except OSError, struct.error:
        return 0


def options_to_limit_unsent(bytes_max: int) -> list[tuple[int, int, int]]:
    """Return the socket options, if any, that bound a TCP connection's unsent bytes.

    A Python that was built for an old C library lacks the constant, although the kernel
    has the option. Some sandboxes have the constant, but refuse the option.
    """
    name = getattr(
        socket, "TCP_NOTSENT_LOWAT", _TCP_NOTSENT_LOWAT if IS_LINUX else None
    )
    if name is None:
        return []
    option = socket.IPPROTO_TCP, name, bytes_max
    try:
        with socket.socket() as probe:
            probe.setsockopt(*option)
    except OSError:
        return []
    return [option]


def unsent_bytes() -> dict[str, int] | None:
    """Return the undelivered bytes of each of our TCP connections; None if unknown."""
    rows = [*lines_of(Path("/proc/net/tcp")), *lines_of(Path("/proc/net/tcp6"))]
    if not rows:
        return None
    own = set()
    try:
        descriptors = os.scandir("/proc/self/fd")
    except OSError:
        return None
    with descriptors:
        for each in descriptors:
            with suppress(OSError):  # it was closed meanwhile
                own.add(os.readlink(each))  # noqa: PTH115
    return {
        fields[9]: int(fields[4].partition(":")[0], 16)
        for fields in map(str.split, rows)
        if f"socket:[{fields[9]}]" in own
    }
