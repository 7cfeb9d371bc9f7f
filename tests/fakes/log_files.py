"""Log files: generated ones, and the real ones that LOKI_PY_LOGHUB may name."""

import json
import os
import random

LOGHUB = os.environ.get("LOKI_PY_LOGHUB", "")


def made_files(folder):
    """Generate small log files in the styles of several programs."""
    rng = random.Random(1)
    makers = {
        "access": lambda k: (
            f'10.0.{k % 250}.{rng.randrange(250)} - - "GET /p/{rng.randrange(999)}'
            f'?q="x" HTTP/1.1" {rng.choice((200, 404, 500))} {rng.randrange(9999)}'
        ),
        "syslog": lambda k: (
            f"Nov {k % 28 + 1:2} 10:{k % 60:02}:00 host sshd[{rng.randrange(9999)}]: "
            f"{rng.choice(('Failed password', 'error: closed', 'Accepted'))} {k % 7}"
        ),
        "json": lambda k: json.dumps({"level": "error", "n": k, "text": 'a"b\\c <&>'}),
        "unicode": lambda k: f"{k} grüße, 世界 😀 \u2028 — error{k % 3}",
        "blank": lambda k: "" if k % 3 else f"  {k}\t",
        "carriage": lambda k: f"line {k} WARN\r",
        "same": lambda k: "the same line, again and again" if k % 2 else "error",
    }
    for name, make in makers.items():
        text = "".join(f"{make(k)}\n" for k in range(1000))
        (folder / f"{name}.log").write_bytes(text.encode())
    (folder / "open_end.log").write_bytes(b"one\ntwo\nthree, without an end")
    (folder / "long.log").write_bytes(b"x" * 200_000 + b" error 1\nshort\n")
    return sorted(folder.glob("*.log"))
