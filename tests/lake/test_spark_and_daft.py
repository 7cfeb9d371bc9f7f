"""The manual's recipes for Spark and Daft count what LogQL counts.

The engines have an environment of their own. `LOKI_PY_ENGINES_PYTHON` names a Python
with pyspark 3.5, daft and pyiceberg, and `LOKI_PY_ICEBERG_JAR` Iceberg's runtime for
that Spark. For S3, `LOKI_PY_AWS_JARS` has the jars of the AWS SDK, joined by commas.
"""

import json
import os
import re
import subprocess
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace

import pytest
from e2e_cluster.harness import Cluster
from fakes.lakes import (
    DELETED,
    MIDNIGHT,
    call,
    client_of,
    counts_of,
    entries_of,
    expected_counts,
    logql_counts,
    secret_of,
    settings_of,
)
from fakes.minio_server import MinioServer

from launcher.minio import ACCESS_KEY, SECRET_KEY
from loki_py.client import Entry
from loki_py.lake.table import RESERVED_COLUMNS

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(900)]

PAGE = (Path(__file__).parents[2] / "docs/query/lake.md").read_text()
RUN_S_MAX = 600

COLUMNS = {name: f"{name}_" for name in RESERVED_COLUMNS} | {
    "_file_": "_file_",
    "_file": "_file__",
    "_POS": "_POS_",
    "_pos": "_pos__",
    "_metadata": "_metadata",
    "file_path": "file_path",
    "Line": "Line_",
}
"""The column of each metadata name of one entry. Its values are their names."""

# Iceberg's default factory of clients also needs the SDKs of KMS, Glue and DynamoDB.
LOCAL_SPARK = """
spark.master=local[2]
spark.ui.enabled=false
spark.driver.extraJavaOptions=-XX:TieredStopAtLevel=1
spark.sql.shuffle.partitions=2
spark.sql.catalog.loki.s3.client-factory-impl=org.apache.iceberg.aws.s3.DefaultS3FileIOAwsClientFactory
"""

# These lines follow a recipe. They write its counts, and the entry with `COLUMNS`.
SPARK_RESULT = """
counts = hourly.collect()
odd = spark.sql("SELECT * FROM loki.shop.logs WHERE _deleted_ = '_deleted'").collect()
odd = [row.asDict() for row in odd]
"""
DAFT_RESULT = """
counts = [[*row.values()] for row in hourly.to_pylist()]
odd = logs.where(daft.col("_deleted_") == "_deleted").to_pylist()
"""
WRITE_RESULT = """
import json, pathlib
counts = [(s, level, hour.timestamp() // 3600, n) for s, level, hour, n in counts]
pathlib.Path("result.json").write_text(json.dumps([counts, odd], default=str))
"""


def variable(name):
    return os.environ.get(name) or pytest.skip(f"{name} is not set")


def block_of(heading, language):
    section = PAGE.partition(f"\n### {heading}\n")[2]
    return re.search(rf"```{language}\n(.+?)```", section, re.DOTALL)[1]


def fill(nodes):
    """Push and flush, then push late lines, and delete some. Return the counts."""
    entries = list(entries_of())
    metadata = {name: name for name in COLUMNS}
    labels = {"service_name": "odd", "_file": "a label"}
    entries.append(Entry(labels, "level=info _pos=1", MIDNIGHT + 1, metadata))
    late, timely = entries[::10], [e for n, e in enumerate(entries) if n % 10]
    for part in (timely, late):
        with client_of(nodes[0]) as client:
            client.push(part)
        for node in nodes:
            call(node, "POST", "/flush").raise_for_status()
    span = {"start": MIDNIGHT // 10**9 - 86_400}
    call(nodes[0], "POST", "/loki/api/v1/delete", query=DELETED, **span)
    for node in nodes:
        done = call(node, "POST", "/compactor/run", closed="true").json()
        assert [each for each in done["days"] if each["problem"]] == []
    return expected_counts(entries)


@pytest.fixture(scope="module")
def lake(request, tmp_path_factory):
    """Three replicas without tokens, and a querier with them, on a directory or S3."""
    variable("LOKI_PY_ENGINES_PYTHON")
    folder, settings = tmp_path_factory.mktemp("lake"), settings_of()
    security = {k: settings.pop(k) for k in ("security.enabled", "security.tokens")}
    endpoint = ""
    with ExitStack() as stack:
        if request.param == "s3":
            minio = stack.enter_context(MinioServer(folder / "minio"))
            settings |= minio.settings(minio.new_bucket())
            settings["common.storage.filesystem.chunks_directory"] = '""'
            endpoint = f"http://{minio.endpoint}"
        cluster = stack.enter_context(Cluster(folder, **settings))
        nodes = cluster.add("a", "b", "c")
        guarded = cluster.spawn("r", target="read", **security)
        guarded.wait_ready()
        wanted = fill(nodes)
        assert Counter(logql_counts(guarded)) == wanted
        yield SimpleNamespace(
            endpoint=endpoint,
            guarded_url=guarded.url,
            open_url=nodes[0].url,
            counts=wanted,
        )


def run_and_check(code, lake, folder):
    """Run a recipe, check its results, and return what it logged."""
    done = subprocess.run(
        [variable("LOKI_PY_ENGINES_PYTHON"), "-c", code + WRITE_RESULT],
        cwd=folder,
        env={name: os.environ[name] for name in {"PATH", "JAVA_HOME"} & {*os.environ}}
        | {
            "HOME": str(folder),
            "AWS_ACCESS_KEY_ID": ACCESS_KEY,
            "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
            "AWS_REGION": "us-east-1",
            "AWS_EC2_METADATA_DISABLED": "true",
            "DO_NOT_TRACK": "true",
            "PYSPARK_PYTHON": variable("LOKI_PY_ENGINES_PYTHON"),
            "SPARK_CONF_DIR": str(folder),
            "SPARK_LOCAL_IP": "127.0.0.1",
        },
        capture_output=True,
        text=True,
        timeout=RUN_S_MAX,
    )
    assert done.returncode == 0, done.stderr
    counts, [odd] = json.loads((folder / "result.json").read_text())
    assert counts_of(counts) == lake.counts
    assert {name: odd[column] for name, column in COLUMNS.items()} == {
        name: name for name in COLUMNS
    }
    assert dict(odd["labels"])["_file"] == "a label"
    return done.stderr


@pytest.mark.parametrize(
    ("lake", "has_token"),
    [("directory", True), ("directory", False), ("s3", True)],
    indirect=["lake"],
    scope="module",
)
def test_spark_counts_what_logql_counts_and_logs_no_error(lake, has_token, tmp_path):
    jars = [variable("LOKI_PY_ICEBERG_JAR")]
    text = block_of("Spark", "properties") + LOCAL_SPARK
    if lake.endpoint:
        jars.append(variable("LOKI_PY_AWS_JARS"))
    else:
        text = re.sub(r".+\.loki\.s3\..+\n", "", text)
    text = re.sub(r"spark\.jars\.packages=.+", f"spark.jars={','.join(jars)}", text)
    if not has_token:
        text = re.sub(r".+\.(auth\.type|token)=.+\n", "", text)
        text += re.search(r"`(spark\.\S+OrgID=shop)`", PAGE)[1] + "\n"
    for shown, own in {
        "http://localhost:3100": lake.guarded_url if has_token else lake.open_url,
        "https://s3.example.com": lake.endpoint,
        "TOKEN": secret_of("shop"),
    }.items():
        text = text.replace(shown, own)
    (tmp_path / "spark-defaults.conf").write_text(text)

    logged = run_and_check(block_of("Spark", "python") + SPARK_RESULT, lake, tmp_path)

    assert "Exception" not in logged


@pytest.mark.parametrize("lake", ["s3"], indirect=True)
def test_daft_counts_what_logql_counts(lake, tmp_path):
    code = block_of("Daft", "python").replace("http://localhost:3100", lake.guarded_url)
    code = code.replace("https://s3.example.com", lake.endpoint)
    code = code.replace("TOKEN", repr(secret_of("shop")))

    run_and_check(code + DAFT_RESULT, lake, tmp_path)
