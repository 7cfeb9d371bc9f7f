"""The only module that deletes objects; each deletion needs a reason.

The caller must know why the object is no longer needed. That no index file lists an
object is never a sufficient reason.

Blocking; called on threads.
"""

from enum import Enum

from loki_py.base.runtime.logs import logger_of
from loki_py.errors import ObjectNotFound
from loki_py.storage.abc import ObjectStore

log = logger_of("storage")


class Reason(Enum):
    """Why an object is deleted; the value appears in logs and metrics."""

    REPLACED = "replaced"
    """Newer objects hold the object's content, and have passed verification."""
    EXPIRED = "expired"
    """The object has expired entries; its unexpired entries are in newer objects."""
    SIZE_LIMIT = "size_limit"
    """A tenant or disk is over its size limit; the object is from its oldest days."""
    DELETE_REQUEST = "delete_request"
    """A user requested the deletion; any other content is in newer objects."""
    FAILED_WRITE = "failed_write"
    """The caller wrote the object for an operation that is known to have failed."""
    SOURCE_GONE = "source_gone"
    """The object is the feeder's record of a log file that it imports from a bucket,
    and that file is gone or no longer read."""


def remove_object(
    store: ObjectStore, key: str, reason: Reason, *, quiet: bool = False
) -> int:
    """Delete an object and log why; return its size, or 0 if it was gone already.

    Args:
        quiet: log at the debug level, for state that holds no entries and is
            replaced all the time.

    Raises: Unavailable.
    """
    try:
        size_bytes = store.size(key)
    except ObjectNotFound:
        store.delete(key)  # a journal records that the object is no longer needed
        return 0
    store.delete(key)
    report = log.debug if quiet else log.info
    report("object removed", key=key, reason=reason.value, bytes=size_bytes)
    return size_bytes
