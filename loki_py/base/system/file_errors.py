"""Describe the error of a file operation, with a remedy if access was denied."""

import errno
import os
import stat
from contextlib import suppress
from pathlib import Path


def described(error: Exception) -> str:
    """Return an error's message. That of a file begins with the file's name."""
    if not isinstance(error, OSError):
        return str(error)
    where = f"{error.filename}: " if error.filename else ""
    return f"{where}{error.strerror or error}{remedy_for(error)}"


def explained(error: Exception) -> str:
    """Return Python's own message of an error, and the remedy if there is one."""
    return f"{error}{remedy_for(error)}"


def remedy_for(error: Exception) -> str:
    """Return advice to append to a message; "" unless access to a file was denied."""
    if not (isinstance(error, OSError) and error.filename and os.name == "posix"):
        return ""
    if error.errno == errno.EROFS:
        return "; choose another folder, or mount a writable volume there"
    if error.errno != errno.EACCES:
        return ""
    user = f"{os.geteuid()}:{os.getegid()}"
    return (
        f"; this process runs as user {user}{_owner_near(Path(str(error.filename)))}. "
        "Give that user access, for a container on its host. A data directory needs "
        f"`chown -R {user} FOLDER`"
    )


def _owner_near(path: Path) -> str:
    """Describe the path's owner, or that of the nearest folder that can be seen."""
    for each in (path.absolute(), *path.absolute().parents):
        with suppress(OSError):
            found = each.stat()
            mode = stat.filemode(found.st_mode)
            return f", but {each} belongs to {found.st_uid}:{found.st_gid} ({mode})"
    return ""
