"""Store the `History` of an ingester's disk, beside each of its id files. Blocking."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from loki_py.base.runtime.logs import logger_of
from loki_py.base.system.durable_files import write_durably
from loki_py.base.system.folders import make_folder, sync_folder
from loki_py.errors import CorruptData
from loki_py.holders import disk_id
from loki_py.holders.desc import holders_in
from loki_py.holders.history import History, decode_history, encode_history
from loki_py.model.losses import Loss

NAME = "cluster.json"

log = logger_of("ingester")


@dataclass(slots=True)
class HistoryFiles:
    """All methods may raise OSError.

    Attributes:
        stored: the history that was last read or written.
    """

    folders: Sequence[Path]
    stored: History = field(default_factory=History)

    def __str__(self) -> str:
        return " and ".join(str(folder / NAME) for folder in self.folders)

    def read(self) -> None:
        found = [_read(folder / NAME) for folder in self.folders]
        first = next((each for each in found if each.keys), History())
        self.stored = replace(first, ran_alone=any(each.ran_alone for each in found))

    def write(self, history: History) -> None:
        for folder in self.folders:
            if not folder.is_dir():
                make_folder(folder)
            write_durably(folder / NAME, [encode_history(history)])
        self.stored = history

    def delete(self) -> None:
        for folder in self.folders:
            with suppress(FileNotFoundError):
                (folder / NAME).unlink()
                sync_folder(folder)

    def note_running_alone(self) -> Loss | None:
        """Record that a single process uses a member's disk; `delete` ends the loss."""
        if not any((folder / disk_id.NAME).exists() for folder in self.folders):
            return None
        self.read()
        try:
            if not self.stored.ran_alone:
                self.write(replace(self.stored, ran_alone=True))
        except OSError as error:
            # This needs no space, and makes the cluster treat the disk as a new one.
            log.warning("history not stored; deleting the disk id", reason=str(error))
            (self.folders[0] / disk_id.NAME).unlink(missing_ok=True)
            sync_folder(self.folders[0])
        own_id = self.stored.instance_id
        if not (others := sorted(holders_in(self.stored.keys).keys() - {own_id})):
            return None
        cause = (
            f"ingester {own_id} runs alone, without the unflushed entries of "
            f"{', '.join(others)}"
        )
        return Loss(NAME, cause, "set common.ring.kvstore.store to etcd again")


def _read(path: Path) -> History:
    try:
        return decode_history(path.read_bytes())
    except FileNotFoundError:
        return History()
    except CorruptData as error:
        log.warning("history cannot be read", path=str(path), reason=str(error))
        return History(ran_alone=True)  # assume the worst, which costs one flush
