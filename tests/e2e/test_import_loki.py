"""`loki-py import loki` from a directory and from MinIO reproduces Loki's results."""

import os
import subprocess
import sys

import pytest
from fakes import minio_server
from fakes.loki_buckets import entry, expected, unpacked
from harness import Api, Server

from launcher.minio import ACCESS_KEY, REGION, SECRET_KEY
from loki_py.base.time_units import DAY_NS

KEYS = {
    "AWS_ACCESS_KEY_ID": ACCESS_KEY,
    "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
    "AWS_DEFAULT_REGION": REGION,
    "AWS_EC2_METADATA_DISABLED": "true",
}


@pytest.fixture(scope="module")
def server():
    with Server({"auth_enabled": "true"}) as found:
        found.start()
        yield found


def run(port, state, *arguments):
    command = [sys.executable, "-m", "loki_py", "import", "loki", *map(str, arguments)]
    return subprocess.run(
        [*command, f"--addr=http://127.0.0.1:{port}"],
        capture_output=True,
        text=True,
        env=os.environ | KEYS | {"XDG_STATE_HOME": str(state)},
    )


def stored_entries(port, tenant, *, around_ns):
    params = {
        "query": '{service_name=~".+"}',
        "start": around_ns - 10 * DAY_NS,
        "end": around_ns + 10 * DAY_NS,
        "limit": 5_000,
    }
    headers = {"X-Loki-Response-Encoding-Flags": "categorize-labels"}
    with Api(port, tenant) as api:
        path = "/loki/api/v1/query_range"
        found = api.request("GET", path, params=params, headers=headers).data()
    return sorted(
        entry(tenant, s["stream"], int(ns), line, more.get("structuredMetadata", {}))
        for s in found["result"]
        for ns, line, more in s["values"]
    )


@pytest.mark.nightly
def test_importing_an_s3_bucket_twice_stores_each_entry_once_for_all_tenants(
    server, tmp_path
):
    root, wanted = unpacked("v13-zstd-s3keys", tmp_path), expected("v13-zstd-s3keys")
    paths = [*filter(os.path.isfile, root.rglob("*"))]  # before MinIO adds its own
    with minio_server.MinioServer(tmp_path / "minio") as minio:
        bucket, client = minio.new_bucket(), minio.client()
        for path in paths:
            key = f"old/{path.relative_to(root)}"
            client.put_object(Bucket=bucket, Key=key, Body=path.read_bytes())
        client.close()
        source = f"s3://{bucket}/old", f"--s3-endpoint=http://{minio.endpoint}"

        runs = [run(server.port, tmp_path, *source, "--quiet") for _ in range(2)]

    counts = f"{len(wanted)} entries read, {len(wanted)} stored, 0 skipped"
    for each in runs:
        assert (each.returncode, each.stderr) == (0, "")
        assert each.stdout.startswith(counts)
    found = [
        stored_entries(server.port, t, around_ns=wanted[0][2])
        for t in ("shop", "team-b")
    ]
    assert found[0] + found[1] == wanted


def test_import_under_another_tenant_name_adds_no_detected_level(server, tmp_path):
    root = unpacked("v12-gzip", tmp_path)
    wanted = [("new", *each[1:]) for each in expected("v12-gzip") if each[0] == "shop"]

    done = run(server.port, tmp_path, root, "--tenant=shop", "--org-id=new")

    assert done.returncode == 0
    assert stored_entries(server.port, "new", around_ns=wanted[0][2]) == wanted


def test_import_of_several_tenants_into_a_single_tenant_server_is_refused(tmp_path):
    root = unpacked("v12-gzip", tmp_path)
    with Server({"auth_enabled": "false"}) as single:
        single.start()

        refused = run(single.port, tmp_path, root)

        assert refused.returncode == 1
        assert "would mix the tenants shop, team-b" in refused.stderr
        assert (
            stored_entries(single.port, "fake", around_ns=expected("v12-gzip")[0][2])
            == []
        )
