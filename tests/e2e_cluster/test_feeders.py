"""Feeders as a separate target, with tokens: one takes over when the other dies."""

import contextlib
import hashlib
import json

import pytest
from e2e_cluster.harness import Cluster
from fakes.feeders import WEBHOOK, NotifyingMinio, feeder_settings
from fakes.waiting import until

from launcher.ports import free_port

TOKEN = "a-token-of-minio"
LINE = b"2024-03-01T10:00:00Z the same in each object\n"


def total_of(node):
    query = 'sum(count_over_time({service_name=~".+"}[1d]))'
    with node.api() as api:
        response = api.get(
            "/loki/api/v1/query", query=query, time="2024-03-02T00:00:00Z"
        )
    return sum(int(sample["value"][1]) for sample in response.data()["result"])


@pytest.mark.nightly
def test_events_are_ingested_and_a_surviving_feeder_takes_over_bucket_listing(tmp_path):
    digest = hashlib.sha256(TOKEN.encode()).hexdigest()
    token = {"name": "minio", "sha256": digest, "scopes": ["write"], "tenants": ["*"]}
    with contextlib.ExitStack() as stack:
        port, factor = free_port(), {"common.replication_factor": "1"}
        minio = stack.enter_context(NotifyingMinio(tmp_path / "minio", port, TOKEN))
        client = stack.enter_context(contextlib.closing(minio.client()))
        cluster = stack.enter_context(Cluster(tmp_path, **factor))
        bucket = minio.new_bucket()
        sources = [{"bucket": bucket, "prefix": f"{n}/"} for n in range(8)]
        settings = feeder_settings(minio.settings(bucket), *sources) | {
            "target": "feeder",
            "security.enabled": "true",
            "security.tokens": json.dumps([token]),
        }
        store = cluster.spawn("store", target="write,read")
        own = {"server.http_listen_port": str(port), "feeder.list_interval": "0s"}
        notified = cluster.spawn("notified", **settings, **own)
        notified.port = port
        notified.wait_ready()
        store.wait_ready()
        minio.notify_of(bucket)
        client.put_object(Bucket=bucket, Key="0/by event", Body=LINE)
        until(lambda: total_of(store) == 1, seconds=60)
        with notified.api() as api:
            assert api.request("POST", WEBHOOK, body=b"{}").status == 401

        cluster.spawn("lister", **settings, **{"feeder.list_interval": "1s"})
        notified.kill()
        for number in range(8):
            client.put_object(Bucket=bucket, Key=f"{number}/by listing", Body=LINE)

        until(lambda: total_of(store) == 9, seconds=90)
