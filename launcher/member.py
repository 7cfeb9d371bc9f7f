"""A real process of loki_py: start it, stop it, kill it."""

import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from launcher.ports import free_port
from launcher.programs import STARTS_MAX, StartFailed, responds_ok

PROGRAM = Path(sys.executable).with_name("loki-py")

READY_S_MAX = 60.0
STOP_S_MAX = 60.0
LOG_CHARS_MAX = 4_000


class Member:
    """One `loki-py serve` on loopback, with its data and its log in `directory`.

    Attributes:
        prefix: arguments put before the command, such as `ip netns exec NAME`.
        settings: the values of `--set`, by key.
    """

    prefix: Sequence[str] = ()

    def __init__(
        self,
        settings: Mapping[str, str],
        directory: Path,
        *,
        port: int = 0,
        program: Path | None = None,
    ) -> None:
        self._program = program or PROGRAM
        self.directory, self.settings = directory, dict(settings)
        self.port = port or free_port()
        self.process: subprocess.Popen[bytes] | None = None

    @property
    def data(self) -> Path:
        return self.directory / "data"

    @property
    def log(self) -> Path:
        return self.directory / "server.log"

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    @property
    def pid(self) -> int:
        assert self.process is not None
        return self.process.pid

    @property
    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def start(self, *, ready_s_max: float = READY_S_MAX) -> float:
        """Start the server and return the seconds until /ready succeeded.

        Raises: StartFailed if it ends; TimeoutError.
        """
        begin = time.perf_counter()
        for number in range(1, STARTS_MAX + 1):
            logged_bytes = self.launch()
            try:
                self.wait_ready(begin + ready_s_max - time.perf_counter())
            except StartFailed:
                if number == STARTS_MAX or not self._lost_its_port(logged_bytes):
                    raise
            else:
                break
        return time.perf_counter() - begin

    def launch(self) -> int:
        """Start the process without waiting; return the size of its log before."""
        assert not self.is_running
        settings = {
            "common.path_prefix": str(self.data),
            "server.http_listen_port": str(self.port),
            "server.grpc_listen_port": "0",
            "otlp.grpc_listen_port": "0",
            **self.settings,
        }
        command = [*self.prefix, str(self._program), "serve"]
        for key, value in settings.items():
            command += ["--set", f"{key}={value}"]
        with self.log.open("ab") as log:
            logged_bytes = log.tell()
            self.process = subprocess.Popen(command, stdout=log, stderr=log)
        return logged_bytes

    def wait_ready(self, seconds: float = READY_S_MAX) -> None:
        """Wait until /ready succeeds. Raises: StartFailed, TimeoutError."""
        assert self.process is not None
        deadline = time.perf_counter() + seconds
        while True:
            if self.process.poll() is not None:
                code, self.process = self.process.returncode, None
                raise StartFailed(f"server ended with {code}:\n{self.log_tail()}")
            if is_ready(self.port):
                return
            if time.perf_counter() > deadline:
                raise TimeoutError(f"server is not ready:\n{self.log_tail()}")
            time.sleep(0.01)

    def _lost_its_port(self, logged_bytes: int) -> bool:
        """Whether the log after offset `logged_bytes` reports a port conflict."""
        logged = self.log.read_bytes()[logged_bytes:]
        return b"address already in use" in logged or b"can not listen" in logged

    def stop(self) -> int:
        """Send SIGTERM, wait for the server to exit, and return its exit status."""
        assert self.process is not None
        self.process.send_signal(signal.SIGTERM)
        return self.wait()

    def kill(self) -> None:
        """Send SIGKILL, and wait for the server to exit."""
        assert self.process is not None
        self.process.kill()
        self.wait()

    def restart(self) -> float:
        self.stop()
        return self.start()

    def wait(self) -> int:
        """Return the exit status of a server that is ending; kill it if it does not."""
        assert self.process is not None
        try:
            return self.process.wait(STOP_S_MAX)
        finally:
            if self.process.returncode is None:
                self.process.kill()
                self.process.wait()
            self.process = None

    def log_tail(self) -> str:
        return self.log.read_text(errors="replace")[-LOG_CHARS_MAX:]


def is_ready(port: int) -> bool:
    return responds_ok(port, "/ready")
