"""The system's certificate authorities, for libraries that bring their own. Blocking.

OpenSSL says where the system's are, so `SSL_CERT_FILE` and `SSL_CERT_DIR` apply. A
library's own list stays trusted, because a small image may have no other.
"""

import atexit
import os
import re
import ssl
import sys
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path

from loki_py.base.system.shared_memory import SharedMemory

_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----")

_open_files: list[SharedMemory] = []


def authorities_with(library_path: str) -> bytes:
    """Return, as PEM, the system's authorities and those of a file or folder."""
    system = ssl.get_default_verify_paths()
    folders = os.environ.get(system.openssl_capath_env, system.openssl_capath)
    return _joined(system.cafile, *folders.split(os.pathsep), library_path)


def authorities_file_with(library_path: str) -> str:
    """Return the path of a file with `authorities_with`, valid in this process."""
    return _file_of(authorities_with(library_path))


@cache
def _joined(*paths: str | None) -> bytes:
    found = (each for path in filter(None, paths) for each in _read(Path(path)))
    # One invalid certificate would make the libraries refuse the whole list.
    context, valid = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), []
    for certificate in dict.fromkeys(found):
        with suppress(ssl.SSLError, ValueError):
            context.load_verify_locations(cadata=certificate.decode("ascii"))
            valid.append(certificate + b"\n")
    return b"".join(valid)


def _read(path: Path) -> Iterator[bytes]:
    """Yield the certificates of a file, or those that OpenSSL finds in a folder."""
    for file in [path, *sorted(path.glob("????????.[0-9]*"))]:
        with suppress(OSError):
            yield from _CERTIFICATE.findall(file.read_bytes())


@cache
def _file_of(content: bytes) -> str:
    # A container may have no writable folder, and servers remove old temporary files.
    if sys.platform.startswith("linux"):
        with suppress(OSError):
            memory = SharedMemory([content])
            if memory.address.exists():
                _open_files.append(memory)
                return str(memory.address.path)
    with tempfile.NamedTemporaryFile(suffix=".pem", delete=False) as file:
        file.write(content)
    atexit.register(Path(file.name).unlink, missing_ok=True)
    return file.name
