"""Debian's rsyslog forwards every message, with the text of docs/send/syslog.md."""

import contextlib
import re
import socket
import subprocess
import time
from pathlib import Path

import pytest
from clients.conftest import MESSAGES
from e2e.harness import Api
from fakes.certificates import Authority
from fakes.required import require
from fakes.waiting import until

from bench.support.server import Server
from launcher.ports import free_port

pytestmark = pytest.mark.nightly

PAGE = (Path(__file__).parents[2] / "docs/send/syslog.md").read_text()
RECIPE = re.search(r"(?s)    (template\(.*?)\n\n", PAGE)[1]
TLS_OPTIONS = re.search(r"(?s)    (StreamDriver=.*?)\n\n", PAGE)[1]
TCP_PORT = "syslog.tcp_listen_port"
LINES = [f"größe {number}" for number in range(len(MESSAGES))]


@contextlib.contextmanager
def rsyslog(recipe, port, folder):
    """Run rsyslog; yield a function that logs lines as a local program does."""
    program, local = require("rsyslogd"), folder / "socket"
    recipe = recipe.replace("logs.example.com", "localhost").replace("1514", port)
    (folder / "conf").write_text(
        f'global(localHostname="web-1")\n'
        f'module(load="imuxsock" SysSock.Name="{local}" SysSock.UseSpecialParser="off")'
        f"\n{recipe}\n"
    )
    # The modules of an rsyslog that the launcher has unpacked.
    modules = Path(program).parents[1].glob("rsyslogd/usr/lib/*/rsyslog")
    command = [
        program,
        "-n",
        "-iNONE",
        f"-f{folder}/conf",
        *(f"-M{m}" for m in modules),
    ]
    subprocess.run([*command, "-N1"], check=True)

    def log(header):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            for line in LINES:
                sender.sendto(f"{header} {line}".encode(), str(local))

    with subprocess.Popen(command) as process:
        try:
            until(local.exists)
            yield log
        finally:
            process.kill()


def header_of(tag):
    return f"<27>{time.strftime('%b %e %H:%M:%S')} {tag}:"


@pytest.mark.parametrize(
    ("program", "procid"),
    [
        ("cron", None),
        ("postfix/smtpd", "7"),
        ("nightly-inventory-report", "3141592"),
        ("org.freedesktop.thumbnails.Thumbnailer1", None),
    ],
)
def test_recipe_keeps_the_whole_name_of_a_program(
    server, stored, tmp_path, program, procid
):
    with rsyslog(RECIPE, server.settings[TCP_PORT], tmp_path) as log:
        log(header_of(f"{program}[{procid}]" if procid else program))
        entries = stored(f'{{service_name="{program}", host="web-1"}}')

    assert [line for _, line, _ in entries] == LINES
    assert {(m.get("procid"), m["severity"]) for _, _, m in entries} == {
        (procid, "err")
    }


def test_template_for_relays_keeps_structured_data(server, stored, tmp_path):
    [template] = re.findall(r"RSYSLOG_Syslog\w+", PAGE)
    recipe = RECIPE.replace('template="WholeTag"', f'template="{template}"')
    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())

    with rsyslog(recipe, server.settings[TCP_PORT], tmp_path) as log:
        log(f'<14>1 {now} till-3 relayed - - [order@32473 id="7"]')
        entries = stored('{service_name="relayed", host="till-3"} | order_id="7"')

    assert [line for _, line, _ in entries] == LINES


def test_recipe_sends_over_tls(tmp_path):
    authority, port = Authority(tmp_path), str(free_port())
    certificate, key = authority.issue("store")
    tls = {"cert_file": certificate, "key_file": key}
    settings = {f"syslog.tls_config.{name}": str(tls[name]) for name in tls}
    recipe = f'global(DefaultNetstreamDriverCAFile="{authority.file}")\n'
    recipe += RECIPE.replace("action(", f"action({TLS_OPTIONS} ")
    query = 'sum(count_over_time({service_name="shop"} [1h]))'

    with Server(settings | {TCP_PORT: port}) as server:
        server.start()
        with rsyslog(recipe, port, tmp_path) as log, Api(server.port) as api:
            log(header_of("shop"))

            assert until(lambda: api.total(query) == len(LINES))
