"""The process that decodes large bodies; `api/push/large_bodies.py` starts it.

It ends when its standard input does, even if the server was killed.
"""

import os
import pickle
import signal
import sys
from typing import TYPE_CHECKING

from loki_py.app.memory import keep_freed_memory

if TYPE_CHECKING:
    from loki_py.wire.bodies import Decoder


def main() -> None:
    """Decode bodies until the end of standard input."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is for the server
    keep_freed_memory()
    from loki_py.api.push.large_bodies import (  # noqa: PLC0415  imports pyarrow
        read_parts,
        write_object,
    )

    decoders: dict[type[Decoder], Decoder] = {}
    questions = os.fdopen(sys.stdin.fileno(), "rb", buffering=0)
    answers = os.fdopen(sys.stdout.fileno(), "wb", buffering=0)
    while True:
        try:
            asked, body = read_parts(questions)
        except EOFError:
            return
        kind, how = pickle.loads(asked)  # noqa: S301  our own process's
        decoder = decoders.setdefault(kind, kind())
        try:
            found: object = decoder.decode(bytes(body), **how)
        except Exception as error:  # noqa: BLE001  raised where the push waits
            found = error
        del body
        write_object(answers, found)
        del found


if __name__ == "__main__":
    main()
