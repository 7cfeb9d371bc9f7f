"""A TCP proxy that injects faults into the HTTP requests passing through it."""

import socket
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field

CHUNK_BYTES = 1 << 16
ERROR_503 = b"HTTP/1.1 503 Busy\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"


@dataclass
class Faults:
    """The faults to inject; may be changed at any time.

    Attributes:
        fault: given the number of a request and its first bytes, returns "" (no fault),
            "503", "stall" (no response), "cut" (half the response, then a close) or
            "lost" (the server executes the request, but its response is dropped).
        delay_s: the delay before each chunk of a response.
        upload_delay_s: the delay after each chunk of a request.
        rewrite: transforms each chunk of a response.
    """

    fault: Callable[[int, bytes], str] = lambda _number, _first: ""
    delay_s: float = 0.0
    upload_delay_s: float = 0.0
    rewrite: Callable[[bytes], bytes] | None = None
    requests: int = 0
    injected: list[str] = field(default_factory=list)


class FaultProxy:
    """Listens on `port`, forwards to `target_port`; picks a fault for each request.

    A request starts with the first bytes that a client sends after a response, so each
    request on a keep-alive connection gets its own fault.
    """

    def __init__(self, target_port: int) -> None:
        self.faults = Faults()
        self.target_port = target_port
        self._lock = threading.Lock()
        self._open: set[socket.socket] = set()
        self._listener = socket.create_server(("127.0.0.1", 0), backlog=128)
        # As on a real line, what is not read yet stays with the sender.
        self._listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, CHUNK_BYTES)
        self.port = self._listener.getsockname()[1]
        self._threads = [threading.Thread(target=self._accept, daemon=True)]
        self._threads[0].start()

    def stop(self) -> None:
        with self._lock:
            self._listener.shutdown(socket.SHUT_RDWR)
            self._listener.close()
        self.drop_connections()
        for thread in self._threads:
            thread.join(5)

    def drop_connections(self) -> None:
        with self._lock:
            for connection in self._open:
                self._shut(connection)

    def _accept(self) -> None:
        while True:
            try:
                client, _ = self._listener.accept()
            except OSError:
                return
            try:
                server = socket.create_connection(("127.0.0.1", self.target_port), 5)
            except OSError:
                client.close()
                continue
            server.settimeout(None)
            connection = _Connection(self, client, server)
            with self._lock:
                self._open |= {client, server}
            for work in (connection.upstream, connection.downstream):
                thread = threading.Thread(target=work, daemon=True)
                self._threads.append(thread)
                thread.start()

    def next_fault(self, first: bytes) -> str:
        with self._lock:
            number = self.faults.requests
            self.faults.requests += 1
            fault = self.faults.fault(number, first)
            self.faults.injected.append(fault)
            return fault

    def closed(self, *connections: socket.socket) -> None:
        with self._lock:
            for connection in connections:
                self._shut(connection)

    @staticmethod
    def _shut(connection: socket.socket) -> None:
        try:
            connection.shutdown(socket.SHUT_RDWR)
        except OSError:
            return


class _Connection:
    def __init__(self, proxy, client, server) -> None:
        self.proxy, self.client, self.server = proxy, client, server
        self.fault = ""
        self.has_responded = True
        self.ends = 0
        self.lock = threading.Lock()

    def upstream(self) -> None:
        try:
            while data := self.client.recv(CHUNK_BYTES):
                if self.has_responded:
                    self.has_responded = False
                    self.fault = self.proxy.next_fault(data)
                if self.fault == "503":
                    self.client.sendall(ERROR_503)
                    break
                if self.fault != "stall":
                    self.server.sendall(data)
                time.sleep(self.proxy.faults.upload_delay_s)
        except OSError:
            pass
        finally:
            self._end()

    def downstream(self) -> None:
        try:
            while data := self.server.recv(CHUNK_BYTES):
                if data.startswith(b"HTTP/1.1 100"):
                    self.client.sendall(data)
                    continue
                fault, self.has_responded = self.fault, True
                if fault == "lost":
                    break
                if fault == "cut":
                    self.client.sendall(data[: len(data) // 2])
                    break
                faults = self.proxy.faults
                if faults.delay_s:
                    time.sleep(faults.delay_s)
                self.client.sendall(faults.rewrite(data) if faults.rewrite else data)
        except OSError:
            pass
        finally:
            self._end()

    def _end(self) -> None:
        self.proxy.closed(self.client, self.server)
        with self.lock:
            self.ends += 1
            if self.ends == 2:
                with self.proxy._lock:
                    self.proxy._open -= {self.client, self.server}
                self.client.close()
                self.server.close()
