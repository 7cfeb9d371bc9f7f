"""Rule groups stored as per-tenant objects."""

import json
import re

import msgspec
import pytest
from fakes.format_pages import FORMATS
from fakes.memory_store import MemoryStore

from loki_py.errors import CorruptData
from loki_py.ruler.groups import NamedGroup, Rule, RuleGroup
from loki_py.ruler.store import RuleStore, decode_group
from loki_py.storage.documents import VERSIONS_RETAINED

S = 1_000_000_000
NOW = 1_700_000_000 * S


@pytest.fixture
def objects():
    return MemoryStore()


@pytest.fixture
def rules(objects):
    return RuleStore(objects)


def group(name="g", expr="vector(1)"):
    return RuleGroup(name, rules=(Rule(record="a:b", expr=expr),))


def put(rules, name="g", expr="vector(1)", *, tenant="t", namespace="ns", at=0):
    rules.put(tenant, namespace, group(name, expr), now_ns=NOW + at * S)


def names(rules, tenant="t"):
    return [(each.namespace, each.group.name) for each in rules.groups(tenant)]


def test_groups_are_listed_in_lokis_order(rules):
    """Loki sorts by object key, which contains the base64-encoded names."""
    for name in ("zeta", "first", "alpha", "Beta", "9", "10"):
        put(rules, name)
    put(rules, namespace="Zoo")
    put(rules, tenant="another")

    assert names(rules) == [
        ("Zoo", "g"),
        *(("ns", name) for name in ("10", "9", "Beta", "alpha", "first", "zeta")),
    ]
    assert sorted(rules.tenants()) == ["another", "t"]


def test_last_write_wins_even_if_the_clock_goes_backwards(rules):
    put(rules, expr="1", at=10)
    put(rules, expr="2")

    assert rules.get("t", "ns", "g") == group(expr="2")


def test_number_of_retained_versions_is_bounded(objects, rules):
    """Storage does not grow with the number of changes."""
    for number in range(VERSIONS_RETAINED + 3):
        put(rules, expr=str(number), at=number)

    assert len(list(objects.list(""))) == VERSIONS_RETAINED
    assert rules.get("t", "ns", "g") == group(expr=str(VERSIONS_RETAINED + 2))


def test_unchanged_group_is_returned_as_the_same_python_object(rules):
    """The ruler can then detect changes by identity."""
    put(rules, "a")
    put(rules, "b")
    before = rules.groups("t")
    put(rules, "b", "2", at=1)
    after = rules.groups("t")

    assert after[0] is before[0]
    assert after[1] == NamedGroup("ns", group("b", "2"))


def test_delete_removes_all_versions(objects, rules):
    """The delete methods return whether there was anything to delete."""
    put(rules, "a")
    put(rules, "a", at=1)
    put(rules, "b")
    put(rules, "c", namespace="other")

    assert rules.delete("t", "ns", "a")
    assert not rules.delete("t", "ns", "a")
    assert names(rules) == [("ns", "b"), ("other", "c")]
    assert rules.delete_namespace("t", "ns")
    assert not rules.delete_namespace("t", "ns")
    assert rules.delete("t", "other", "c")
    assert list(objects.list("")) == []
    assert rules.tenants() == []


def test_damaged_group_does_not_affect_other_groups(objects, rules):
    """The damaged group can be replaced."""
    put(rules, "a")
    put(rules, "b")
    [key, _] = objects.list("")
    damaged = json.loads(objects.get(key))["group"]["name"]
    objects.put(key, b"{")

    assert len(names(rules)) == 1
    put(rules, damaged, at=1)
    assert len(names(rules)) == 2


def test_names_may_be_long_and_of_any_characters(rules):
    """Object keys contain hashes of the names."""
    odd = "/../%2F" + "ü" * 1_000
    put(rules, odd, namespace=odd)

    assert names(rules) == [(odd, odd)]
    assert rules.get("t", odd, odd) == group(odd)


def test_example_in_the_docs_matches_the_writer(objects, rules):
    """The stored object equals the example byte for byte."""
    [example] = re.findall(r"```json\n(.*)\n```", (FORMATS / "rules.md").read_text())
    read = decode_group(example.encode())
    rules.put("t", read.namespace, read.group, now_ns=NOW)

    assert [objects.get(key).decode() for key in objects.list("")] == [example]


def test_unknown_format_versions_and_damaged_groups_are_refused():
    """Missing fields are not an error: they default to empty."""
    whole = msgspec.json.encode({"namespace": "ns", "group": {"name": "g"}})

    assert decode_group(whole) == NamedGroup("ns", RuleGroup("g"))
    for bad in (whole[:-1], b"[]", whole[:-1] + b',"version":2}'):
        with pytest.raises(CorruptData):
            decode_group(bad)


def test_cache_drops_a_tenant_whose_groups_another_process_deleted():
    objects = MemoryStore()
    ours, other = RuleStore(objects), RuleStore(objects)
    other.put("t", "ns", RuleGroup("g"), now_ns=1)
    assert ours.groups("t")
    other.delete("t", "ns", "g")

    assert ours.tenants() == []
    assert ours._read == {}
