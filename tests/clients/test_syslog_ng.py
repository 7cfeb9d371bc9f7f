"""Debian's syslog-ng and `logger` as senders: queries return every message."""

import contextlib
import os
import socket
import subprocess
import time
from datetime import UTC, datetime
from pathlib import Path

import pytest
from clients.conftest import MESSAGES
from fakes.required import require
from fakes.waiting import until

from launcher.ports import free_port

CONFIGURATION = Path(__file__).with_name("syslog-ng.conf")
TCP_PORT = "syslog.tcp_listen_port"
STOP_S_MAX = 30
FACILITY_USER = 1 << 3
WARNING, INFO = 4, 6


@contextlib.contextmanager
def running(program, folder, settings, configuration=CONFIGURATION):
    command = [
        program,
        "--foreground",
        "--stderr",
        "--no-caps",
        f"--cfgfile={configuration}",
        f"--persist-file={folder / 'persist'}",
        f"--pidfile={folder / 'pid'}",
        f"--control={folder / 'control'}",
    ]
    log = folder / "log"
    with log.open("wb") as output:
        process = subprocess.Popen(
            command, env={**os.environ, **settings}, stdout=output, stderr=output
        )
    try:
        yield process, log
    finally:
        process.terminate()
        process.wait(STOP_S_MAX)


def connected(port, process, log):
    """Return a connection once the program listens."""

    def attempt():
        assert process.poll() is None, log.read_text()
        with contextlib.suppress(ConnectionRefusedError):
            return socket.create_connection(("127.0.0.1", port))
        return None

    return until(attempt)


def frame_of(number, message, *, at_ns):
    """Return one RFC 5424 message with a length prefix (RFC 6587)."""
    severity = WARNING if number % 2 else INFO
    at = datetime.fromtimestamp(at_ns / 1e9, UTC).isoformat(timespec="microseconds")
    text = f"<{FACILITY_USER | severity}>1 {at} web-1 shop 42 ID{number} - {message}"
    encoded = text.encode()
    return str(len(encoded)).encode() + b" " + encoded


def test_messages_from_syslog_ng_are_stored(server, stored, app, tmp_path):
    program = require("syslog-ng")
    port = free_port()
    settings = {"SYSLOG_PORT": str(port), "STORE_URL": server.url, "APP": app}
    now_ns = time.time_ns()

    with running(program, tmp_path, settings) as (process, log):
        with connected(port, process, log) as connection:
            for number, message in enumerate(MESSAGES):
                at_ns = now_ns + number * 1_000_000
                connection.sendall(frame_of(number, message, at_ns=at_ns))
        entries = stored(f'{{app="{app}"}}')

    assert [line for _, line, _ in entries] == MESSAGES
    for number, (labels, _, metadata) in enumerate(entries):
        assert labels["host"] == "web-1"
        assert labels["program"] == "shop"
        assert labels["level"] == ("warning" if number % 2 else "info")
        assert metadata["msgid"] == f"ID{number}"


@pytest.mark.parametrize(
    ("driver", "messages"),
    [
        ("syslog", MESSAGES),  # RFC 5424, with counts
        ("network", ["again"] * len(MESSAGES)),  # RFC 3164, with newlines
    ],
)
def test_syslog_ng_relays_to_the_syslog_port(
    server, stored, tmp_path, driver, messages
):
    port, configuration = free_port(), tmp_path / "relay.conf"
    configuration.write_text(f"""@version: 3.38
        options {{ keep-hostname(yes); use-dns(no); }};
        log {{
            source {{ syslog(ip(127.0.0.1) port({port})); }};
            rewrite {{ set("{driver}" value("PROGRAM")); }};
            destination {{ {driver}("127.0.0.1" port({server.settings[TCP_PORT]})); }};
        }};""")
    now_ns = time.time_ns()

    with running(require("syslog-ng"), tmp_path, {}, configuration) as (process, log):
        with connected(port, process, log) as connection:
            for number, message in enumerate(messages):
                connection.sendall(frame_of(number, message, at_ns=now_ns))
        entries = stored(f'{{service_name="{driver}", host="web-1"}}')

    assert [line for _, line, _ in entries] == messages
    levels = [metadata["detected_level"] for _, _, metadata in entries]
    assert levels == ["info", "warn"] * (len(messages) // 2)


@pytest.mark.parametrize(
    "options", ["--udp", "--udp --rfc3164", "--tcp --rfc3164", "--tcp --octet-count"]
)
def test_logger_sends_to_the_syslog_ports(server, stored, options):
    tag, lines = options.replace(" ", "").replace("-", ""), ["größe 1"] * len(MESSAGES)
    command = [require("logger"), *options.split(), "-t", tag, "-p", "cron.err"]
    command += ["-n", "127.0.0.1", "-P", server.settings[TCP_PORT]]

    subprocess.run(command, input="\n".join(lines).encode(), check=True)

    entries = stored(
        f'{{service_name="{tag}"}} | facility="cron" | detected_level="error"'
    )
    assert [line for _, line, _ in entries] == lines
