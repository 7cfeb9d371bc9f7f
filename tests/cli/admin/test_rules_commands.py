"""`loki-py rules`: the requests that it sends and the changes that they make."""

import pytest
from fakes.memory_store import MemoryStore
from structlog.testing import capture_logs

from loki_py.client.connection import Connections, RequestFailed
from loki_py.ruler.store import RuleStore
from loki_py.ruler.yaml_printing import print_namespaces
from loki_py.ruler.yaml_reading import read_group

PATH = "/loki/api/v1/rules"
FILE = """\
groups:
  - name: errors
    rules:
      - {record: a, expr: vector(1)}
  - name: a/b
    interval: 5m
"""


@pytest.fixture
def file(tmp_path):
    path = tmp_path / "web.yaml"
    path.write_text(FILE)
    return path


@pytest.fixture
def changes(monkeypatch):
    """Fake the server; yield the list of requests that changed rules."""
    rules, changes = RuleStore(MemoryStore()), []

    def respond(_, method, path, body=b"", **__):
        names = path.removeprefix(PATH).strip("/").split("/")
        if method == "GET":
            groups = rules.groups("t")
            if not groups:
                raise RequestFailed("no rule groups found", status=404)
            return print_namespaces(groups).encode()
        changes.append((method, path))
        if method == "POST":
            rules.put("t", names[0], read_group(body.decode()), now_ns=0)
        else:
            rules.delete("t", names[0], names[1].replace("%252F", "/"))
        return b""

    monkeypatch.setattr(Connections, "request", respond)
    with capture_logs():  # keep the store's logs out of the command's output
        yield changes


def test_loading_the_same_rule_file_again_changes_nothing(run, file, changes):
    """The namespace is named after the file."""
    first = run("rules", "load", str(file))
    second = run("rules", "load", str(file))
    listed = run("rules", "list")

    assert first[:2] == (0, "created web/a/b\ncreated web/errors\n")
    assert second[:2] == (0, "Nothing to change.\n")
    assert changes == [("POST", f"{PATH}/web")] * 2
    assert "web        errors      1" in listed[1]


def test_sync_makes_the_server_match_the_files(run, file, changes):
    """`diff` previews the changes; namespaces that are not selected are unchanged."""
    run("rules", "load", str(file))
    changes.clear()
    file.write_text(FILE.partition("  - name: a/b")[0].replace("(1)", "(2)"))

    diff = run("rules", "diff", str(file))[1]
    assert "-    - record: a\n-      expr: vector(1)" not in diff
    assert "-      expr: vector(1)\n+      expr: vector(2)" in diff
    assert run("rules", "sync", "--namespaces=other", str(file))[0] == 0
    assert changes == []
    assert run("rules", "sync", str(file))[1] == (
        "deleted web/a/b\nchanged web/errors\n"
    )
    assert changes == [("DELETE", f"{PATH}/web/a%252Fb"), ("POST", f"{PATH}/web")]


@pytest.mark.usefixtures("changes")
def test_output_of_get_can_be_loaded(run, tmp_path, file):
    """This is how rules are moved between servers, including Loki."""
    run("rules", "load", str(file))
    listed = tmp_path / "all.yaml"
    listed.write_text(run("rules", "get")[1])
    run("rules", "delete", "web", "errors")

    assert run("rules", "load", str(listed))[:2] == (0, "created web/errors\n")


def test_lint_reports_the_error_and_the_file(run, tmp_path, file):
    """The `lint` command needs no server."""
    bad = tmp_path / "bad.yaml"
    bad.write_text(FILE.replace("vector(1)", "vector("))

    assert run("rules", "lint", str(file))[:2] == (0, f"{file}: 2 groups, 1 rules\n")
    status, out, _ = run("rules", "lint", str(bad), str(file))
    assert status == 1
    assert out.startswith(f"{bad}: could not parse expression for record 'a' in group")
