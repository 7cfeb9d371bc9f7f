"""Find a third-party server, start it, and wait until it listens."""

import contextlib
import http.client
import os
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Self

VENV = Path(__file__).parents[1] / ".venv"

FOLDERS = (
    "/usr/sbin",
    *(f"{VENV}/{n}/bin" for n in ("tools", "servers", "servers/conda")),
)
"""Searched after PATH; `scripts/programs` and `install` fill those in `.venv`."""

READY_S_MAX = 120
STOP_S_MAX = 10
STARTS_MAX = 3
PAUSE_S = 0.5


class StartFailed(RuntimeError):
    """A server is not installed, or does not start."""


def find(name: str) -> str | None:
    """Return the path of a program; None if it is not installed."""
    return shutil.which(name, path=os.pathsep.join([*os.get_exec_path(), *FOLDERS]))


def path_of(name: str) -> str:
    """Like `find`, but raise StartFailed."""
    if (path := find(name)) is None:
        raise StartFailed(f"{name} is not installed; scripts/cluster --install gets it")
    return path


class Program:
    """A third-party server process; as a context manager, it is started and killed.

    Attributes:
        prefix: arguments put before the command.
        log: gets its output; None to discard that.
    """

    prefix: Sequence[str] = ()
    log: Path | None = None
    _process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    @property
    def is_running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    @property
    def pid(self) -> int:
        assert self._process is not None
        return self._process.pid

    def start(self) -> None:
        """Return when the server listens. Raises: StartFailed."""
        self._process = start_listening(self._command, prefix=self.prefix, log=self.log)

    def terminate(self) -> None:
        """Let the server stop cleanly; kill it if that takes too long."""
        if self._process is not None:
            self._process.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._process.wait(STOP_S_MAX)
        self.kill()

    def kill(self) -> None:
        """Send SIGKILL and wait for the exit; do nothing if it is not running."""
        if self._process is not None:
            self.resume()
            self._process.kill()
            self._process.wait()
            self._process = None

    def pause(self) -> None:
        """Freeze the process: connections stay open but get no responses."""
        freeze(self.pid)

    def resume(self) -> None:
        assert self._process is not None
        self._process.send_signal(signal.SIGCONT)

    def _command(self) -> tuple[Sequence[str], int]:
        """Return the command, and the port that it will listen on."""
        raise NotImplementedError


def responds_ok(port: int, path: str) -> bool:
    """Whether a GET of this path on loopback gets the status 200."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=5)
    try:
        connection.request("GET", path)
        return connection.getresponse().status == 200
    except OSError, http.client.HTTPException:
        return False
    finally:
        connection.close()


def freeze(pid: int) -> None:
    """Stop a process; return when none of its threads runs any more."""
    os.kill(pid, signal.SIGSTOP)
    deadline = time.monotonic() + READY_S_MAX
    while time.monotonic() < deadline:
        with contextlib.suppress(FileNotFoundError):  # a thread has just ended
            threads = Path(f"/proc/{pid}/task").glob("*/stat")
            states = {
                each.read_text().rpartition(")")[2].split()[0] for each in threads
            }
            if states <= {"T"}:  # empty without /proc
                return
        time.sleep(0.001)
    raise TimeoutError(f"process {pid} does not stop")


def start_listening(
    command_of: Callable[[], tuple[Sequence[str], int]],
    *,
    move: Callable[[], None] | None = None,
    prefix: Sequence[str] = (),
    log: Path | None = None,
) -> subprocess.Popen[bytes]:
    """Return the process once it listens; retry if it exits before that.

    Args:
        command_of: returns the command, and the port that it will listen on.
        move: chooses other ports before a retry; None if the ports must not change.
        prefix, log: see `Program`.
    """
    for number in range(STARTS_MAX):
        command, port = command_of()
        with (log or Path(os.devnull)).open("ab") as output:
            process = subprocess.Popen(
                [*prefix, *command], stdout=output, stderr=output
            )
        if _listens(process, port):
            return process
        if number + 1 < STARTS_MAX:
            time.sleep(PAUSE_S)
            if move is not None:
                move()
    name, where = Path(command[0]).name, f"; see {log}" if log else ""
    raise StartFailed(f"{name} ended {STARTS_MAX} times, at last on port {port}{where}")


def _listens(process: subprocess.Popen[bytes], port: int) -> bool:
    """Wait until the process listens; return False if it exited instead."""
    deadline_s = time.monotonic() + READY_S_MAX
    while True:
        if process.poll() is not None:
            return False
        try:
            socket.create_connection(("127.0.0.1", port), 1).close()
        except OSError:
            if time.monotonic() > deadline_s:
                process.kill()
                process.wait()
                raise StartFailed(f"nobody listens on port {port}") from None
            time.sleep(0.02)
        else:
            return True
