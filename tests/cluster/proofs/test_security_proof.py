"""What members publish of their tokens: equal if these are, and useless to others."""

import json
from unittest.mock import Mock

import pytest
from fakes.memory_store import MemoryStore

from loki_py.app.credentials import Credentials
from loki_py.app.environment import SYSTEM
from loki_py.app.member.settings import shared_settings
from loki_py.app.wiring import _base_of
from loki_py.base.runtime.metrics import new_registry
from loki_py.base.runtime.reloading import ReloadStatus
from loki_py.cluster.proofs.security import KEYS_PREFIX, SecurityProof
from loki_py.cluster.protocols import member_proof_of
from loki_py.config.loader import parse_config
from loki_py.errors import Unavailable

A = {"name": "a", "sha256": "a" * 64, "tenants": ["x", "y"], "scopes": ["read"]}
B = A | {"name": "b", "sha256": "b" * 64}
ROLE = {"name": "r", "claims": {"groups": "g"}, "tenants": ["x"], "scopes": ["read"]}
ISSUER = {"issuer": "https://a.test", "audience": "logs", "roles": [ROLE]}
LOGIN = {"url": "https://logs.test", "client_id": "ui", "cookie_secret": "c" * 32}


def published(store, *, may_write=True):
    proof = SecurityProof(store, {"security.tokens": b"digest"}, may_write)
    proof.read_key()
    return proof.published()


def test_published_value_depends_on_a_key_that_only_the_store_has():
    store = MemoryStore()

    assert published(store, may_write=False) == {}
    assert published(store) == published(store, may_write=False)
    assert published(store) != published(MemoryStore())


def test_members_that_have_each_created_a_key_agree_on_one():
    store, other = MemoryStore(), MemoryStore()
    values = [published(store), published(other)]
    keys = [*store.list(KEYS_PREFIX), *other.list(KEYS_PREFIX)]

    store.put(keys[1], b"")
    other.put(keys[0], b"")

    assert published(store) == published(other) in values


def digests_of(folder, in_file=(B,), **changes):
    (folder / "tokens").write_text(json.dumps(in_file))
    security = {"tokens": [A], "tokens_file": f"{folder}/tokens", "issuers": [ISSUER]}
    common = {
        "path_prefix": str(folder),
        "ring": {"kvstore": {"store": "etcd", "etcd": {"endpoints": ["127.0.0.1:1"]}}},
        "storage": {"filesystem": {"chunks_directory": str(folder)}},
    }
    security |= {"enabled": True, "login": LOGIN} | changes
    config = parse_config(json.dumps({"security": security, "common": common}))
    base = _base_of(config, SYSTEM, new_registry("1"))
    Credentials(base, ReloadStatus(base.registry)).loads["tokens"]()
    return base.security_digests


@pytest.mark.parametrize(
    ("changes", "differing"),
    [
        ({"tokens": [], "in_file": [B, A | {"tenants": ["y", "x"]}]}, []),
        ({"issuers": [ISSUER | {"ca_file": "elsewhere"}], "audit_file": "own"}, []),
        ({"in_file": []}, ["tokens"]),
        ({"in_file": [B | {"sha256": "c" * 64}]}, ["tokens"]),
        ({"in_file": [B | {"selectors": ['{a="b"}']}]}, ["tokens"]),
        ({"issuers": [ISSUER | {"roles": [ROLE | {"tenants": ["*"]}]}]}, ["issuers"]),
        ({"login": LOGIN | {"cookie_secret": "d" * 32}}, ["login"]),
        ({"audit_reads": True}, ["audit_reads"]),
    ],
)
def test_digests_differ_only_if_access_does(tmp_path, changes, differing):
    one, other = digests_of(tmp_path), digests_of(tmp_path, **changes)

    found = [key for key in one if one[key] != other[key]]
    assert found == [f"security.{each}" for each in differing]


def test_every_process_publishes_whether_security_is_on():
    settings = shared_settings(parse_config(""), {"ingester"}, None)

    assert settings["security.enabled"] == "false"


def proof_on(store, **more):
    proof = SecurityProof(store, {"security.tokens": b"digest"}, True, **more)
    proof.read_key()
    return proof


def test_proof_is_valid_only_for_its_callee_and_with_the_key_of_the_store():
    store = MemoryStore()
    callee, member, stranger = proof_on(store), proof_on(store), proof_on(MemoryStore())

    assert callee.is_valid(member_proof_of(member.key, "c/a/1"), "c/a/1")
    assert not callee.is_valid(member_proof_of(member.key, "c/b/2"), "c/a/1")
    assert not callee.is_valid(member_proof_of(stranger.key, "c/a/1"), "c/a/1")
    assert not callee.is_valid(member_proof_of(b"", "c/a/1"), "c/a/1")
    assert not callee.is_valid("", "c/a/1")
    assert not callee.is_valid("é", "c/a/1")


async def test_member_that_starts_while_the_bucket_is_away_has_its_key(tmp_path):
    key = proof_on(MemoryStore(), copy=tmp_path / "key").key
    away = Mock(**{"list.side_effect": Unavailable("down")})
    proof = SecurityProof(away, {}, may_write=True, copy=tmp_path / "key")

    await proof.start()
    await proof.stop()

    assert (proof.key, proof.reason_not_ready()) == (key, None)
