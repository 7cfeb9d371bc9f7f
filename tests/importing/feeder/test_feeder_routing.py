"""Only configured objects are read; an object's key gives its tenant and labels."""

import dataclasses
import json
from typing import get_args

import pytest

from loki_py.config.feeder_schema import FeederSource
from loki_py.config.loader import parse_config, print_config
from loki_py.errors import ConfigInvalid
from loki_py.importing.feeder.events import ObjectRef
from loki_py.importing.feeder.routing import Router
from loki_py.importing.options import DateOrder, FileOptions, Format
from loki_py.model.object_keys import pack_key

PACK = pack_key("a", now_ns=0, ulid="0" * 26, writer="w")


def config_of(sources, *assignments):
    given = [f"feeder.sources={json.dumps(sources)}", *assignments]
    return parse_config("", assignments=given)


def route_of(config, key, bucket="logs"):
    router = Router(config.feeder.sources, config.common.storage, "fake")
    return router.route_of(ObjectRef(bucket, key))


def test_first_matching_source_gives_tenant_and_labels():
    pattern = r"(?P<tenant>[^/]+)/((?P<env>dev)/)?(?P<app>\w+)\.log"
    first = {"prefix": "in/", "key_pattern": pattern, "labels": {"env": "prod"}}
    sources = [first, {"prefix": "in/", "tenant": "rest"}]
    config = config_of([{"bucket": "logs"} | s for s in sources], "auth_enabled=true")

    route = route_of(config, "in/a/api.log")
    assert route.tenant == "a"
    assert route.options.labels == {"filename": "", "env": "prod", "app": "api"}
    assert route_of(config, "in/a/dev/api.log").options.labels["env"] == "dev"
    assert route_of(config, "in/a/api.log.tmp").tenant == "rest"
    assert route_of(config, "in/a/api.log", bucket="other") is None
    for key in ("out/a/api.log", "in/folder/", "in/../out/a.log", ""):
        assert route_of(config, key) is None


@pytest.mark.parametrize(
    ("prefix", "ours", "others"),
    [
        ("", ["@feeder/done/a", "a/rules/b.json", "/a//index/b"], ["a/b/c", "a/index"]),
        ("loki", ["loki/anything", "/loki/a"], ["loki2/a", "a/index/b", "@a/b"]),
    ],
)
def test_objects_that_loki_py_wrote_itself_are_never_imported(prefix, ours, others):
    store = "common.storage.s3.bucketnames=logs", f"common.storage.prefix='{prefix}'"
    config = config_of([{"bucket": "logs"}], *store)

    assert not any(route_of(config, key) for key in [*ours, PACK, f"backup/{PACK}"])
    assert all(route_of(config, key) for key in others)


def test_feeder_sources_have_the_same_options_and_defaults_as_file_imports():
    fields = FeederSource.model_fields
    options = route_of(config_of([{"bucket": "logs"}]), "a").options

    assert dataclasses.replace(options, labels={}) == FileOptions()
    assert set(get_args(fields["format"].annotation)) == set(Format)
    assert set(get_args(fields["date_order"].annotation)) == set(DateOrder)


def test_feeder_uses_the_storage_s3_settings_unless_it_sets_any_of_its_own():
    store = "common.storage.s3.bucketnames=b", "common.storage.s3.region=ours"

    def s3_of(*assignments):
        config = parse_config(print_config(config_of([], *store, *assignments)))
        return config.feeder.s3.instead_of(config.common.storage.s3)

    assert s3_of().region == "ours"
    assert (s3_of("feeder.s3.endpoint=e").region, s3_of().endpoint) == ("", "")


@pytest.mark.parametrize(
    ("source", "assignments", "why"),
    [
        ({"bucket": "s3://logs"}, [], "bucket"),
        ({"key_pattern": "("}, [], "not a regular expression"),
        ({"labels": {"a-b": "c"}}, [], "not the name of a label"),
        ({"timezone": "Mars/Olympus"}, [], "not a time zone"),
        ({"encoding": "zip"}, [], "not an encoding"),
        ({"delimiter": ";;"}, [], "delimiter"),
        ({"prefixes": "a"}, [], "prefixes"),
        ({"tenant": "a/b"}, ["auth_enabled=true"], "unsupported character"),
        ({}, ["auth_enabled=true"], "needs a tenant"),
        ({"key_pattern": "(?P<tenant>.+)"}, ["auth_enabled=false"], "tenancy is off"),
        ({"key_pattern": "(?P<tenant>.+)", "tenant": "a"}, [], "mutually exclusive"),
        ({}, ["feeder.sqs.queue_url=logs"], "queue_url"),
        ({}, ["feeder.sqs.visibility_timeout=0s"], "visibility_timeout"),
    ],
)
def test_invalid_settings_are_refused(source, assignments, why):
    with pytest.raises(ConfigInvalid, match=why):
        config_of([{"bucket": "logs"} | source], *assignments)
