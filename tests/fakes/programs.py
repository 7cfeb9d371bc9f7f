"""Start a third-party server, and wait until it listens."""

import contextlib
import os
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path

READY_S_MAX = 30
STARTS_MAX = 3
PAUSE_S = 0.5


class Program:
    """A third-party server process that can be killed or frozen."""

    _process: subprocess.Popen | None = None

    @property
    def is_running(self) -> bool:
        return self._process is not None

    def kill(self) -> None:
        """Send SIGKILL and wait for the exit; do nothing if it is not running."""
        if self._process is not None:
            self.resume()
            self._process.kill()
            self._process.wait()
            self._process = None

    def pause(self) -> None:
        """Freeze the process: connections stay open but get no responses."""
        freeze(self._process.pid)

    def resume(self) -> None:
        self._process.send_signal(signal.SIGCONT)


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
            if states == {"T"}:
                return
        time.sleep(0.001)
    raise TimeoutError(f"process {pid} does not stop")


def start_listening(
    command_of: Callable[[], tuple[Sequence[str], int]],
    *,
    move: Callable[[], None] | None = None,
) -> subprocess.Popen:
    """Return the process once it listens; retry if it exits before that.

    Args:
        command_of: returns the command, and the port that it will listen on.
        move: chooses other ports before a retry; None if the ports must not change.
    """
    for number in range(STARTS_MAX):
        command, port = command_of()
        process = subprocess.Popen(
            command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
        if _listens(process, port):
            return process
        if number + 1 < STARTS_MAX:
            time.sleep(PAUSE_S)
            if move is not None:
                move()
    name = Path(command[0]).name
    raise AssertionError(f"{name} ended {STARTS_MAX} times, at last on port {port}")


def _listens(process: subprocess.Popen, port: int) -> bool:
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
                raise AssertionError(f"nobody listens on port {port}") from None
            time.sleep(0.02)
        else:
            return True
