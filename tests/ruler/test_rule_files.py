"""Rules loaded from files, in addition to those created through the API."""

import os
import shutil
from pathlib import Path

import pytest
from fakes.memory_store import MemoryStore
from fakes.slow_writer import SlowWriter

from loki_py.errors import RequestRejected
from loki_py.ruler.groups import RuleGroup
from loki_py.ruler.store import RuleStore, rules_prefix

ONE = "groups:\n  - name: one\n    rules:\n      - {record: a, expr: vector(1)}\n"


@pytest.fixture
def rules(tmp_path):
    return RuleStore(MemoryStore(), tmp_path / "rules")


def write(tmp_path, name, text):
    path = tmp_path / "rules" / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def names(rules, tenant="t"):
    return [(each.namespace, each.group.name) for each in rules.groups(tenant)]


def test_groups_from_files_are_listed_together_with_stored_groups(tmp_path, rules):
    """The directory may be created later; dotfiles are ignored."""
    rules.put("t", "stored", RuleGroup("two"), now_ns=0)
    assert names(rules) == [("stored", "two")]
    write(tmp_path, "t/web.yaml", ONE)
    write(tmp_path, "t/.hidden", "{")
    write(tmp_path, "u/web.yaml", ONE)
    write(tmp_path, "no tenant/web.yaml", ONE)

    assert names(rules) == [("stored", "two"), ("web.yaml", "one")]
    assert (rules.tenants(), rules.tenants_with_files()) == (["t"], ["t", "u"])
    assert rules.get("t", "web.yaml", "one") == rules.groups("t")[1].group
    assert rules.get("t", "web.yaml", "two") is None
    assert rules.get("t", "stored", "two") == RuleGroup("two")


def test_invalid_rule_file_does_not_affect_other_files(tmp_path, rules):
    """If a file becomes invalid, its last valid contents stay in effect."""
    write(tmp_path, "t/a", ONE)
    write(tmp_path, "t/b", "groups: [{name: ")
    write(tmp_path, "t/c", ONE.replace("vector(1)", "vector("))
    assert names(rules) == [("a", "one")]
    before = rules.groups("t")

    write(tmp_path, "t/a", ONE + "colour: red\n")
    assert rules.groups("t")[0] is before[0]

    write(tmp_path, "t/a", ONE.replace("one", "other"))
    os.utime(tmp_path / "rules/t/a", ns=(1, 1))
    assert names(rules) == [("a", "other")]


def errors_of(rules, is_served=bool):
    for tenant in rules.tenants_with_files():
        rules.groups(tenant)
    return rules.errors(is_served)


def test_error_of_a_served_tenant_lasts_as_long_as_its_file(tmp_path, rules):
    write(tmp_path, "t/a", "{")
    write(tmp_path, "unserved/a", "{")
    [error] = errors_of(rules, lambda tenant: tenant == "t")
    assert error.startswith(f"{tmp_path}/rules/t/a: ")

    shutil.rmtree(tmp_path / "rules")

    assert errors_of(rules) == []


@pytest.mark.parametrize(
    ("method", "name"), [("read_bytes", "t/a"), ("iterdir", "t"), ("iterdir", "")]
)
def test_forbidden_file_or_folder_is_an_error_until_it_is_allowed(
    tmp_path, rules, monkeypatch, method, name
):
    write(tmp_path, "t/a", ONE)
    write(tmp_path, "u/a", ONE)
    forbidden, real = tmp_path / "rules" / name, getattr(Path, method)

    def guarded(path):  # root may read whatever the mode says
        if path == forbidden:
            raise PermissionError(13, "Permission denied", str(path))
        return real(path)

    with monkeypatch.context() as patch:
        patch.setattr(Path, method, guarded)
        if name:
            assert "u" in rules.tenants_with_files()
        else:
            with pytest.raises(PermissionError):
                rules.tenants_with_files()
        [error] = rules.errors(bool)

    assert f"Permission denied: '{forbidden}'" in error
    assert (errors_of(rules), names(rules)) == ([], [("a", "one")])


def test_damaged_group_is_an_error_until_it_is_stored_again():
    rules = RuleStore(store := MemoryStore())
    store.put(key := f"{rules_prefix('t', 'n', 'g')}{'0' * 26}.json", b"{")
    assert (names(rules), rules.errors(bool)) == ([], [f"the object {key} is damaged"])

    rules.put("t", "n", RuleGroup("g"), now_ns=0)

    assert (names(rules), rules.errors(bool)) == ([("n", "g")], [])


def test_half_written_rule_file_loses_no_group(tmp_path, rules, monkeypatch):
    write(tmp_path, "t/a", "")
    SlowWriter(monkeypatch).write(tmp_path / "rules/t/a", ONE, "  - name: two\n")

    assert names(rules) == [("a", "one"), ("a", "two")]


@pytest.mark.parametrize(("remove", "name"), [(os.remove, "t/a"), (shutil.rmtree, "t")])
def test_groups_end_only_when_their_file_stays_away(
    tmp_path, rules, monkeypatch, remove, name
):
    write(tmp_path, "t/a", ONE)
    assert names(rules) == [("a", "one")]
    SlowWriter(monkeypatch)

    remove(tmp_path / "rules" / name)
    rules.tenants_with_files()

    assert names(rules) == [("a", "one")]
    monkeypatch.undo()
    assert names(rules) == []


def test_api_refuses_to_change_namespaces_that_come_from_files(tmp_path, rules):
    write(tmp_path, "t/a", ONE)

    for change in (
        lambda: rules.put("t", "a", RuleGroup("x"), now_ns=0),
        lambda: rules.delete("t", "a", "one"),
        lambda: rules.delete_namespace("t", "a"),
    ):
        with pytest.raises(RequestRejected, match="namespace a is a file"):
            change()
    assert rules.delete_namespace("t", "b") is False
