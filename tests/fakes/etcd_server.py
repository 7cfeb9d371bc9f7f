"""A real etcd that tests can start, stop, kill, freeze and restore."""

import contextlib
import json
import shutil
import time
from http.client import HTTPConnection
from pathlib import Path

from fakes.required import require

from launcher.etcd import Etcd
from launcher.programs import READY_S_MAX

QUICK = "--heartbeat-interval=20", "--election-timeout=200"


class EtcdServer(Etcd):
    """One etcd member with short election timeouts; tests are skipped without etcd."""

    def __init__(self, folder: Path, *extra: str, scheme: str = "http") -> None:
        require("etcd")
        super().__init__(folder, *QUICK, *extra, scheme=scheme)

    def stop(self) -> None:
        self.kill()

    def wipe(self) -> None:
        shutil.rmtree(self._folder / "data")

    def snapshot(self) -> Path:
        self.pause()
        copy = shutil.copytree(self._folder / "data", self._folder / "snapshot")
        self.resume()
        return copy

    def restore(self, snapshot: Path) -> None:
        self.kill()
        self.wipe()
        snapshot.rename(self._folder / "data")
        self.start()

    def set_full(self, *, is_full: bool) -> None:
        """Raise or clear etcd's NOSPACE alarm, as if its database were over quota."""
        member = self.call("maintenance/status")["header"]["member_id"]
        action = "ACTIVATE" if is_full else "DEACTIVATE"
        self.call("maintenance/alarm", action=action, alarm="NOSPACE", memberID=member)

    def call(self, path: str, **request: str):
        with contextlib.closing(
            HTTPConnection("127.0.0.1", self.port, timeout=10)
        ) as http:
            http.request("POST", f"/v3/{path}", json.dumps(request))
            return json.load(http.getresponse())


class EtcdCluster:
    """An etcd cluster of three members."""

    def __init__(self, folder: Path) -> None:
        self.members = [EtcdServer(folder / str(number)) for number in range(3)]
        peers = ",".join(
            f"m{number}=http://127.0.0.1:{member._peer_port}"
            for number, member in enumerate(self.members)
        )
        for number, member in enumerate(self.members):
            member._extra += f"--name=m{number}", f"--initial-cluster={peers}"

    @property
    def endpoint(self) -> str:
        return ",".join(member.endpoint for member in self.members)

    @property
    def is_running(self) -> bool:
        return all(member.is_running for member in self.members)

    def start(self) -> None:
        """Start the stopped members and resume the frozen members."""
        for member in self.members:
            (member.resume if member.is_running else member.start)()

    def stop(self) -> None:
        for member in self.members:
            member.kill()

    def leader(self) -> EtcdServer:
        deadline_s = time.monotonic() + READY_S_MAX
        while time.monotonic() < deadline_s:
            for member in self.members:
                status = member.call("maintenance/status")
                if status.get("leader") == status["header"]["member_id"]:
                    return member
            time.sleep(0.1)
        raise TimeoutError("etcd has no leader")
