"""A real nginx in one process, with its files in a folder of its own."""

import contextlib
import grp
import os
import pwd
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path

from fakes.required import require

from launcher.programs import start_listening


@contextlib.contextmanager
def running_nginx(
    config: str, replacements: Mapping[str, str], folder: Path, port: int
) -> Iterator[None]:
    """Run nginx with `config`, after applying `replacements` (addresses, paths)."""
    for old, new in replacements.items():
        assert old in config, old
        config = config.replace(old, new)
    path = folder / "nginx.conf"
    path.write_text(config)
    user, group = pwd.getpwuid(os.geteuid()).pw_name, grp.getgrgid(os.getegid()).gr_name
    alone = f"daemon off; master_process off; user {user} {group};"
    command = [require("nginx"), "-e", "stderr", "-c", str(path), "-g", alone]
    checked = subprocess.run([*command, "-t"], capture_output=True, text=True)
    assert checked.returncode == 0, checked.stderr
    with start_listening(lambda: (command, port)) as process:
        try:
            yield
        finally:
            process.kill()
