"""Other engines get the same counts as LogQL, on a real server with tokens."""

import csv
import io
import re
from pathlib import Path

import polars as pl
import pytest
from fakes.lakes import (
    call,
    client_of,
    counts_of,
    delete_and_compact,
    entries_of,
    expected_counts,
    frame_counts,
    logql_counts,
    run_sql,
    secret_of,
    settings_of,
)
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.exceptions import ForbiddenError, NoSuchNamespaceError, NoSuchTableError

from bench.support.server import Server
from launcher.ports import free_port

pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore:Iceberg scan planning with the polars_iceberg"),
]

PAGE = (Path(__file__).parents[2] / "docs/query/lake.md").read_text()
ENTRIES = list(entries_of())
COUNTS = expected_counts(ENTRIES)


@pytest.fixture(scope="module")
def server():
    """A server with three flushes of nearly the same entries, then a delete request."""
    with Server(settings_of(**{"lake.flight_listen_port": free_port()})) as server:
        server.start()
        for tenant, start in (
            ("bank.eu", 2_990),
            ("shop", 0),
            ("shop", 1),
            ("shop", 2),
        ):
            with client_of(server, tenant=tenant) as client:
                client.push(ENTRIES[start:])
            call(server, "POST", "/flush").raise_for_status()
        delete_and_compact(server)
        yield server


def catalog_of(server, token="shop"):
    return RestCatalog("loki", uri=f"{server.url}/iceberg", token=secret_of(token))


def sql_of(server, *arguments):
    return run_sql("--data-dir", server.data, "--org-id", "shop", *arguments)


def test_logql_returns_the_expected_counts(server):
    assert logql_counts(server) == COUNTS


def test_pyiceberg_and_polars_return_the_expected_counts(server):
    table = catalog_of(server).load_table("shop.logs")

    assert frame_counts(pl.from_arrow(table.scan().to_arrow())) == COUNTS
    assert frame_counts(pl.scan_iceberg(table).collect()) == COUNTS


def test_chdb_returns_the_expected_counts(server, monkeypatch):
    import chdb

    monkeypatch.chdir(server.data)  # chDB reads only below its working directory
    found = chdb.query(
        "SELECT service_name, detected_level, intDiv(toUnixTimestamp(timestamp), 3600),"
        f" count() FROM icebergLocal('{server.data}/chunks/shop/lake/') GROUP BY ALL"
    )

    assert counts_of(csv.reader(io.StringIO(str(found)))) == COUNTS


def test_sql_command_prints_csv(server):
    done = sql_of(
        server,
        "SELECT service_name, detected_level, epoch_ms(timestamp) // 3600000 AS hour,"
        " count(*) AS lines FROM logs GROUP BY ALL",
        "--output=csv",
    )

    assert (done.returncode, done.stderr) == (0, "")
    header, *rows = csv.reader(io.StringIO(done.stdout))
    assert header == ["service_name", "detected_level", "hour", "lines"]
    assert counts_of(rows) == COUNTS


def test_sql_command_writes_parquet_and_reports_errors(server, tmp_path):
    path = tmp_path / "logs.parquet"

    sql_of(
        server, "/* ü */ FROM logs; -- all", "-o", "parquet", "--file", path
    ).check_returncode()
    wrong = sql_of(server, "SELECT absent FROM logs")
    unnamed = run_sql("--data-dir", server.data, "FROM logs")

    assert frame_counts(pl.read_parquet(path)) == COUNTS
    assert (wrong.returncode, "absent" in wrong.stderr) == (1, True)
    assert (unnamed.returncode, "--org-id" in unnamed.stderr) == (2, True)


def test_tokens_see_only_their_tenants(server):
    def status_of(path, token):
        return call(server, "GET", path, token=token, tenant="").status_code

    assert catalog_of(server).list_namespaces() == [("shop",)]
    assert catalog_of(server, "admin").list_namespaces() == [("bank.eu",), ("shop",)]
    assert catalog_of(server).list_tables("shop") == [("shop", "logs")]
    for path in ("", "/tables", "/tables/logs"):
        own, other = (f"/iceberg/v1/namespaces/{t}{path}" for t in ("shop", "bank.eu"))
        assert [status_of(own, t) for t in ("shop", "agent", "")] == [200, 403, 401]
        assert status_of(other, "shop") == 403
    with pytest.raises(
        ForbiddenError, match=r"^ForbiddenException: shop has no access"
    ):
        catalog_of(server).list_tables("unknown")
    with pytest.raises(NoSuchTableError):
        catalog_of(server).load_table("shop.metrics")


def test_tenant_with_a_dot_is_found_as_one_level_or_as_two(server):
    catalog = catalog_of(server, "admin")

    for namespace in (("bank.eu",), ("bank", "eu")):
        assert catalog.list_namespaces(namespace) == []
        [table] = catalog.list_tables(namespace)
        assert len(catalog.load_table(table).scan().to_arrow()) == len(ENTRIES) - 2_990


@pytest.mark.parametrize("namespace", ["bank", "shop.logs", "no tenant"])
def test_unknown_namespace_is_not_found(server, namespace):
    catalog = catalog_of(server, "admin")

    for call_of in (
        catalog.list_tables,
        catalog.list_namespaces,
        catalog.load_namespace_properties,
    ):
        with pytest.raises(NoSuchNamespaceError):
            call_of(namespace)
    assert not catalog.table_exists(f"{namespace}.logs")


def test_csv_has_no_formulas_in_cells_or_header(server, tmp_path):
    cells = "['=1+1', '+1', '-1+1', '@a', chr(9) || 'a', '-1.5', 'a=1,\"b']"
    statement = (
        f'SELECT unnest({cells}) AS "=name", -2e-9 AS n ORDER BY length("=name"), 1'
    )

    printed = sql_of(server, statement, "-o", "csv").stdout
    sql_of(server, statement, "-o", "csv", "--file", tmp_path / "out.csv")

    first, second = zip(*csv.reader(io.StringIO(printed)), strict=True)
    assert first == ("'=name", "'\ta", "'+1", "'@a", "'-1+1", "-1.5", "'=1+1", 'a=1,"b')
    assert set(second) == {"n", "-2e-09"}
    assert (tmp_path / "out.csv").read_text() == printed


def test_sql_command_warns_of_lines_in_the_wal_and_in_block_files():
    def run():
        done = run_sql("--data-dir", server.data, "SELECT count(*) FROM logs")
        return done.stdout.split()[-1], "recent lines are missing" in done.stderr

    with Server(settings_of()) as server:
        server.start()
        with client_of(server) as client:
            client.push(ENTRIES[:5])
        assert run() == ("0", True)
        server.stop()
        assert run() == ("0", True)


def test_iceberg_catalog_is_read_only(server):
    catalog = catalog_of(server, "admin")

    with pytest.raises(ForbiddenError, match="read-only"):
        catalog.purge_table("shop.logs")
    with pytest.raises(ForbiddenError, match="read-only"):
        catalog.create_namespace("new")


def test_catalog_tells_a_reader_not_to_report_its_scans(server):
    assert catalog_of(server).properties["rest-metrics-reporting-enabled"] == "false"


def test_examples_in_the_docs_run(server):
    port = server.settings["lake.flight_listen_port"]
    names = {"TOKEN": secret_of("shop")}
    # `test_spark_and_daft.py` runs the examples of the subsections.
    page = re.sub(r"^### .+?(?=^## )", "", PAGE, flags=re.DOTALL | re.MULTILINE)
    for code in re.findall(r"```python\n(.+?)```", page, re.DOTALL):
        local = code.replace("localhost:3100", f"127.0.0.1:{server.port}")
        exec(local.replace("localhost:8815", f"127.0.0.1:{port}"), names)

    assert len(names["errors"]) == len(names["failures"]) == 200
