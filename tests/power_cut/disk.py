"""A folder that loses what was not synced when its power is cut.

In the processes under test, `Disk.sync` replaces `os.fsync` and `os.fdatasync`. It
records what POSIX promises and no more: of a file its content, of a folder its entries.
Syncing a file does not save its name, nor does syncing a folder save the folder's own.

    root/           the folder that the processes use
    synced/<inode>  the content of a file, or the entries of a folder as JSON
    links/<inode>   a hard link to each recorded file, so that no inode is used twice
    plan            JSON: how many syncs succeed before the power fails
"""

import contextlib
import fcntl
import json
import os
import random
import re
import shutil
import signal
from collections.abc import Iterator
from pathlib import Path

FOLDER_VARIABLE = "POWER_CUT_FOLDER"

Entries = dict[str, tuple[int, bool]]
"""By name: the inode, and whether it is a folder."""


class Disk:
    def __init__(self, folder: Path) -> None:
        self.root = folder.resolve() / "root"
        self._folder = folder

    @property
    def prefix(self) -> tuple[str, ...]:
        """What to put before a command."""
        here = Path(__file__).parent
        return ("env", f"PYTHONPATH={here}", f"{FOLDER_VARIABLE}={self._folder}")

    @property
    def has_failed(self) -> bool:
        with self._plan() as plan:
            return plan["syncs_left"] == -1

    def create(self, *, ignored: str | None = None) -> None:
        """Make it empty. Syncs of paths that match `ignored` will have no effect."""
        self.root.mkdir(parents=True)
        plan = {"syncs_left": None, "ignored": ignored}
        (self._folder / "plan").write_text(json.dumps(plan))
        self._record_all()

    def fail_after(self, syncs: int | None) -> None:
        """Kill every process that syncs after so many more syncs; None for never."""
        with self._plan() as plan:
            plan["syncs_left"] = syncs

    def sync(self, descriptor: int) -> None:
        opened = Path(f"/proc/self/fd/{descriptor}")
        path = opened.readlink()
        if not path.is_relative_to(self.root):
            return
        with self._plan() as plan:
            if plan["syncs_left"] is not None:
                plan["syncs_left"] = max(plan["syncs_left"] - 1, -1)
            has_failed = plan["syncs_left"] == -1
            ignored = plan["ignored"] and re.search(plan["ignored"], str(path))
            if not (has_failed or ignored):
                self._record(opened)
        if has_failed:
            os.kill(os.getpid(), signal.SIGKILL)

    def cut_power(self, rng: random.Random, survival_ratio: float) -> None:
        """Replace the root by what a reboot finds. No process may be running.

        Args:
            survival_ratio: the chance of each change that was not synced to be on disk
                anyway, since a system writes them back in any order.
        """
        paths = {path.stat().st_ino: path for path in self.root.rglob("*")}
        paths[self.root.stat().st_ino] = self.root
        rebooted = self._folder / "rebooted"

        def survives() -> bool:
            return rng.random() < survival_ratio

        def restore(entry: tuple[int, bool], target: Path) -> None:
            inode, is_folder = entry
            synced = self._synced(inode)
            if not is_folder:
                now = paths[inode].read_bytes() if inode in paths else synced
                if now.startswith(synced) and survives():
                    synced = now[: rng.randint(len(synced), len(now))]
                target.write_bytes(synced)
                return
            target.mkdir()
            old = json.loads(synced or "{}")
            new = _entries_of(paths[inode]) if inode in paths else {}
            for name in sorted(old.keys() | new.keys()):
                if child := (new if survives() else old).get(name):
                    restore(child, target / name)

        restore((self.root.stat().st_ino, True), rebooted)
        shutil.rmtree(self.root)
        rebooted.rename(self.root)
        self._record_all()

    @contextlib.contextmanager
    def _plan(self) -> Iterator[dict]:
        """Lock the disk against other threads and processes."""
        with (self._folder / "plan").open("r+b", buffering=0) as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            plan = json.loads(file.read())
            yield plan
            os.pwrite(file.fileno(), json.dumps(plan).encode().ljust(1000), 0)

    def _synced(self, inode: int) -> bytes:
        path = self._folder / "synced" / str(inode)
        return path.read_bytes() if path.exists() else b""

    def _record_all(self) -> None:
        for name in ("synced", "links"):
            shutil.rmtree(self._folder / name, ignore_errors=True)
            (self._folder / name).mkdir()
        for path in (self.root, *self.root.rglob("*")):
            self._record(path)

    def _record(self, path: Path) -> None:
        inode = path.stat().st_ino
        if path.is_dir():
            entries = _entries_of(path)
            content = json.dumps(entries).encode()
            files = {i: path / n for n, (i, is_dir) in entries.items() if not is_dir}
        else:
            content, files = path.read_bytes(), {inode: path.resolve()}
        for number, file in files.items():
            with contextlib.suppress(FileExistsError, FileNotFoundError):
                os.link(file, self._folder / "links" / str(number))
        temporary = self._folder / "synced" / "new"
        temporary.write_bytes(content)
        temporary.replace(temporary.with_name(str(inode)))


def _entries_of(folder: Path) -> Entries:
    with os.scandir(folder) as entries:
        return {entry.name: (entry.inode(), entry.is_dir()) for entry in entries}
