"""A server and its commands on Azurite, and on MinIO in place of GCS."""

import gzip
import io
import json
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest
from e2e.harness import Api
from fakes.azurite_server import AzuriteServer
from fakes.gcs_server import GcsServer
from fakes.loki_buckets import expected, unpacked
from fakes.nightly import nightly_except
from fakes.waiting import until

from bench.support.server import Server
from loki_py.config.loader import parse_config
from loki_py.storage.cloud.client import CloudClient

pytestmark = pytest.mark.slow

TIME = "2024-03-01T10:00:00Z"
DAY = {"start_ns": 1_709_251_200 * 10**9, "end_ns": 1_709_337_600 * 10**9}


class Cloud:
    """An emulator, and a server that stores there and feeds from `source`."""

    def __init__(self, emulator, scheme):
        self.emulator = emulator
        own, source = emulator.new_bucket(), emulator.new_bucket()
        self.store, self.source = f"{scheme}://{own}/prod", f"{scheme}://{source}"
        settings = emulator.settings(own)
        config = parse_config("", assignments=[f"{k}={v}" for k, v in settings.items()])
        self._files = CloudClient(config.common.storage.remote, source)
        feeder = json.dumps([{"bucket": self.source, "prefix": "fed/"}])
        more = {"common.storage.prefix": "prod", "feeder.sources": feeder}
        self.server = Server(settings | more)

    def put(self, key, data):
        self._files.put(key, io.BytesIO(data))

    def run(self, *arguments, status=0):
        """Run a command that finds its credentials in the environment."""
        done = subprocess.run(
            [Path(sys.executable).with_name("loki-py"), *arguments],
            env=os.environ | self.emulator.environment(),
            capture_output=True,
            text=True,
            timeout=60,
        )
        assert done.returncode == status, done.stderr
        return done.stdout


@pytest.fixture(scope="module", params=nightly_except(["az", "gs"], "gs"))
def cloud(request, tmp_path_factory):
    is_azure = request.param == "az"
    emulator = AzuriteServer() if is_azure else GcsServer(tmp_path_factory.mktemp("gs"))
    with emulator:
        found = Cloud(emulator, request.param)
        found.put("fed/listed.log", f"{TIME} listed\n".encode())
        with found.server as server:
            server.start()
            yield found


@pytest.fixture
def api(cloud):
    with Api(cloud.server.port) as api:
        yield api


def test_flushed_lines_are_merged_verified_and_read_by_sql(cloud, api):
    start_ns = time.time_ns() - 3 * 86_400 * 10**9
    pairs = [(start_ns + number, f"order {number}") for number in range(200)]
    for part in (pairs[:100], pairs[100:]):
        assert api.push([({"service_name": "shop"}, part)]).status == 204
        api.flush()
    assert api.request("POST", "/compactor/run?closed=true").status == 200

    assert "problems: 0" in cloud.run("verify", cloud.store)
    cloud.run("verify", cloud.store.removesuffix("/prod"), status=2)
    count = "SELECT count(*) AS n FROM logs WHERE service_name = 'shop'"
    assert cloud.run("sql", count, "--bucket", cloud.store).split() == ["n", "200"]
    with Server(cloud.server.settings | {"feeder.sources": "[]"}) as empty:
        empty.start()
        with Api(empty.port) as reader:
            span = {"start_ns": start_ns, "end_ns": start_ns + 200}
            assert reader.lines('{service_name="shop"}', **span) == pairs


def test_files_are_imported_by_a_prefix_of_their_names(cloud, api):
    for name in ("app-1.log.gz", "app-2/b.log.gz", "other.log.gz"):
        cloud.put(f"old/{name}", gzip.compress(f"{TIME} in {name}\n".encode()))

    options = ["--label", "from=files", "--addr", cloud.server.url]
    cloud.run("import", "files", f"{cloud.source}/old/app-", *options)

    found = [line.split()[-1] for _, line in api.lines('{from="files"}', **DAY)]
    assert found == ["app-1.log.gz", "app-2/b.log.gz"]


def test_bucket_of_loki_gives_what_its_directory_gives(cloud, tmp_path):
    folder = Path(unpacked("v13-zstd-s3keys", tmp_path))
    for path in filter(Path.is_file, folder.rglob("*")):
        cloud.put(f"loki/{path.relative_to(folder)}", path.read_bytes())
    tenants = {each[0] for each in expected("v13-zstd-s3keys")}

    with Server({"auth_enabled": "true"}) as server:
        server.start()
        cloud.run("import", "loki", f"{cloud.source}/loki", "--addr", server.url)
        stored = 0
        for tenant in tenants:
            times = [e[2] for e in expected("v13-zstd-s3keys") if e[0] == tenant]
            query = 'sum(count_over_time({service_name=~".+"}[30d]))'
            with Api(server.port, tenant) as api:
                stored += api.total(query, time=max(times))

    assert stored == len(list(expected("v13-zstd-s3keys")))


def test_feeder_lists_its_source_and_takes_events(cloud, api):
    name, key = cloud.source[5:], "fed/ü 1.log"
    selector = f'{{service_name="{name}"}}'
    until(lambda: api.lines(selector, **DAY))
    cloud.put(key, f"{TIME} announced\n".encode())
    subject = f"/blobServices/default/containers/{name}/blobs/{key}"
    attributes = {"eventType": "OBJECT_FINALIZE", "bucketId": name, "objectId": key}
    event = {
        "az": [{"eventType": "Microsoft.Storage.BlobCreated", "subject": subject}],
        "gs": {"message": {"attributes": attributes}},
    }[cloud.source[:2]]

    for _ in range(2):
        assert (
            api.request("POST", "/feeder/events", body=json.dumps(event)).status == 204
        )

    assert len(api.lines(selector, **DAY)) == 2
    assert api.lines(f'{selector} | s3_object="{cloud.source}/{key}"', **DAY)
    objects = json.loads(api.get("/feeder").body)["objects"]
    assert (objects["stored"], objects["known"]) == (2, 1)


def test_webhook_confirms_subscriptions_of_event_grid(api):
    kind = "Microsoft.EventGrid.SubscriptionValidationEvent"
    body = json.dumps([{"eventType": kind, "data": {"validationCode": "7"}}])

    response = api.request("POST", "/feeder/events", body=body)

    assert json.loads(response.body) == {"validationResponse": "7"}
