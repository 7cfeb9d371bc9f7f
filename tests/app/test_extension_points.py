"""A new object store or listener needs only code, settings and one registration."""

import re
import sys
from pathlib import Path
from textwrap import dedent
from time import time_ns
from types import SimpleNamespace

import pytest
from fakes.memory_store import MemoryStore
from pydantic import ValidationError

from loki_py.api.listener import Listener, Listening
from loki_py.app.listeners import LISTENERS
from loki_py.app.member.settings import check_cluster
from loki_py.app.security import security_warnings
from loki_py.app.wiring import wire
from loki_py.base.runtime.lifecycle import Hooks
from loki_py.base.runtime.logs import LogLevel
from loki_py.config.key_paths import find
from loki_py.config.loader import parse_config
from loki_py.config.storage_schema import BucketConfig, StorageConfig
from loki_py.querier.requests import RangeRequest
from loki_py.storage.buckets import BUCKETS


class TrialConfig(BucketConfig):
    scheme = "trial"


class TrialStorage(StorageConfig):
    trial: TrialConfig = TrialConfig()


class TrialBucket(MemoryStore):
    was_reachable, is_unresponsive = True, False

    def start(self):
        pass

    close = fail_fast_if_unresponsive = start


def config_of(tmp_path, *assignments):
    own = [f"common.path_prefix={tmp_path}", "otlp.grpc_listen_port=0"]
    return parse_config("", assignments=[*own, *assignments])


async def test_registered_store_is_used_and_counts_as_remote(tmp_path, monkeypatch):
    bucket = TrialBucket()
    module = SimpleNamespace(new_buckets=lambda _places, _registry: [bucket])
    monkeypatch.setitem(sys.modules, "trial_store", module)
    monkeypatch.setitem(BUCKETS, "trial", "trial_store")
    config = config_of(tmp_path)
    storage = TrialStorage(prefix="logs", trial={"bucket": "b"})
    common = config.common.model_copy(update={"storage": storage})
    config = config.model_copy(update={"common": common})

    wired = wire(config, LogLevel())
    await wired.lifecycle.start()
    await wired.lifecycle.stop()

    assert wired.store.watched.chosen() is bucket
    assert wired.store.location() == "trial://b/logs/"
    assert not (tmp_path / "chunks").exists()
    check_cluster(config, {"ingester"})


def test_configuring_two_object_stores_is_refused():
    with pytest.raises(ValidationError, match=r"bucketnames and trial.bucket are mutu"):
        TrialStorage(s3={"bucketnames": "a"}, trial={"bucket": "b"})


def test_every_bucket_config_section_has_a_registered_store():
    sections = (section for _, section in StorageConfig())
    schemes = {each.scheme for each in sections if isinstance(each, BucketConfig)}

    assert schemes == set(BUCKETS)


async def test_registered_listener_is_started_and_gets_health_and_security_checks(
    tmp_path,
):
    contexts = []

    def build(context):
        contexts.append(context)
        return Listening(Hooks(), lambda: "trial is not listening")

    config = config_of(tmp_path, "server.grpc_listen_address=10.0.0.7")
    LISTENERS.append(Listener("trial", "server.grpc_listen_address", build))
    try:
        lifecycle = wire(config, LogLevel()).lifecycle
        warned = [key for key, _ in security_warnings(config)]
    finally:
        LISTENERS.pop()
    await lifecycle.start()
    reason = lifecycle.reason_not_ready()
    await lifecycle.stop()

    assert contexts[0].pushes is not None
    assert list(lifecycle.states)[-1] == "trial"
    assert reason == "trial is not listening"
    assert warned == ["server.grpc_listen_address"]


async def test_listener_example_in_contributing_md_stores_lines(tmp_path):
    text = (Path(__file__).parents[2] / "CONTRIBUTING.md").read_text()
    blocks = re.findall(r"```python\n(.+?)```", text, re.DOTALL)
    example = {}
    exec(dedent(blocks[-1]), example)
    contexts = []
    LISTENERS.append(Listener("trial", "server.grpc_listen_address", contexts.append))
    try:
        lifecycle = wire(config_of(tmp_path), LogLevel()).lifecycle
    finally:
        LISTENERS.pop()

    await lifecycle.start()
    try:
        await example["store"](contexts[0], [], ["one", "two"])
        request = RangeRequest(
            '{source="tcp"}', time_ns() - 10**11, time_ns(), 10**9, 10
        )
        result = await contexts[0].querier.queries.query_range("fake", request)
    finally:
        await lifecycle.stop()

    assert result.result.data.line.to_pylist() == ["two", "one"]


def test_address_of_every_listener_is_a_setting():
    settings = parse_config("").model_dump(by_alias=True)

    assert all(isinstance(find(settings, each.address_key), str) for each in LISTENERS)
