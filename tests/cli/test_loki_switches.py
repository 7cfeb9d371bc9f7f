"""loki-py accepts Loki's command line, as used in container images and systemd."""

import subprocess
import sys
from pathlib import Path

import pytest
import typer

from loki_py.cli.loki_switches import OWN, translated_arguments
from loki_py.cli.main import command_line
from loki_py.errors import ConfigInvalid

ENDPOINTS = "-common.storage.ring.etcd.endpoints"
PROGRAM = Path(sys.executable).parent / "loki-py"


@pytest.mark.parametrize(
    ("theirs", "ours"),
    [
        ("-config.file=a.yaml", "serve --like-loki --config a.yaml"),
        ("--config.file a.yaml", "serve --like-loki --config a.yaml"),
        ("serve -config.file=a.yaml", "serve --config a.yaml"),
        ("serve -config.expand-env=true", "serve --config.expand-env"),
        ("serve --config.expand-env", "serve --config.expand-env"),
        ("serve -config.expand-env=false", "serve"),
        ("-config.file=a.yaml -health", "health"),
        ("-health -health.url=http://a/ready", "health --url http://a/ready"),
        ("--health.url http://a/ready --health", "health --url http://a/ready"),
        (
            "serve -target=all -log.level=warn",
            "serve --target all --switch server.log_level=warn",
        ),
        ("serve -auth.enabled", "serve --switch auth_enabled=true"),
        ("serve -auth.enabled=F", "serve --switch auth_enabled=false"),
        (
            "serve -server.http-listen-port 5 --set a=b",
            "serve --switch server.http_listen_port=5 --set a=b",
        ),
        (
            " ".join(["serve", *(f"{ENDPOINTS}={each}" for each in ("a:1", "b:1"))]),
            'serve --set common.ring.kvstore.etcd.endpoints=["a:1", "b:1"]',
        ),
        ("-version", "version"),
        ("--version", "version"),
        ("-config.file=a.yaml -version", "version"),
    ],
)
def test_loki_switches_become_our_options(theirs, ours, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)

    assert " ".join(translated_arguments(theirs.split())) == ours


@pytest.mark.parametrize(
    "line",
    [
        "",
        "-h",
        "--help",
        "query {app=~'a.b'} --limit=5",
        "--addr=http://a.b:1 query {}",
        "-q labels",
        "serve -c a.yaml --http-port 0 --set server.log_level=warn --data-dir=/x",
        "serve -ca.yaml",
        "push -l a=b file",
    ],
)
def test_our_own_command_lines_stay_as_they_are(line):
    assert translated_arguments(line.split()) == line.split()


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("serve -config.fil=a", "unknown switch -config.fil; .* is -config.file$"),
        ("serve -log.level", "-log.level has no value"),
        ("serve -auth.enabled=maybe", "-auth.enabled is neither true nor false"),
    ],
)
def test_invalid_switch_is_named_in_the_error(line, message):
    with pytest.raises(ConfigInvalid, match=message):
        translated_arguments(line.split())


def test_first_existing_config_file_is_used(monkeypatch, tmp_path):
    """This matches Loki, which also tries two default files if no file is given."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "config.yaml").touch()
    start = ["serve", "--like-loki"]

    assert translated_arguments(["-config.file=a.yaml,config.yaml"]) == [
        *start,
        "--config",
        "config.yaml",
    ]
    assert translated_arguments(["-target=all"]) == [
        *start,
        "--target",
        "all",
        "--config",
        "config.yaml",
    ]


def test_options_never_treated_as_loki_switches_all_exist_in_the_serve_command():
    serve = typer.main.get_command(command_line()).commands["serve"]
    names = {name.lstrip("-") for each in serve.params for name in each.opts}

    assert names >= OWN - {"help"}


@pytest.mark.slow
def test_store_started_as_loki_uses_lokis_defaults(tmp_path):
    file = tmp_path / "loki.yaml"
    file.write_text("server: {log_level: ${LEVEL:-warn}}\nruler: {rule_path: /r}\n")

    done = subprocess.run(
        [
            PROGRAM, f"-config.file={file}", "-config.expand-env=true",
            "-print-config-stderr", "-verify-config", "-common.path-prefix=/a #b",
        ],
        capture_output=True,
        text=True,
        check=True,
    )  # fmt: skip

    assert "\nauth_enabled: true\n" in done.stderr
    assert "http_listen_address: ''" in done.stderr
    assert "log_level: warn" in done.stderr
    assert "path_prefix: '/a #b'" in done.stderr
    assert "key=ruler.rule_path" in done.stderr
