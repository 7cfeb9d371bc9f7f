"""Describe the error of a file operation, with a remedy if access was denied."""

import errno
import os
import stat
from contextlib import suppress
from pathlib import Path

from loki_py.base.system.image import image_folders

DISK_FULL_ERRNOS = frozenset({errno.ENOSPC, errno.EDQUOT})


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
    path = Path(str(error.filename)).absolute()
    # The path may not exist yet, or lie in a folder that is closed to us.
    for each in (path, *path.parents):
        with suppress(OSError):
            found = each.stat()
            remedy = (
                f"choose another folder, or run `chown -R {user} DATA_FOLDER`"
                if stat.S_ISDIR(found.st_mode)
                else f"give that user access, as with `chown {user} FILE`"
            )
            return (
                f"; this process runs as user {user}, but {each} belongs to "
                f"{found.st_uid}:{found.st_gid} ({stat.filemode(found.st_mode)}); "
                f"{remedy}{' on the host' if image_folders() else ''}"
            )
    return ""
