"""A statement gives what it would on whole tables, and fetches only what it needs."""

import json
import random
import re
import time
from datetime import UTC, datetime, timedelta
from functools import partial

import duckdb
import httpx
import pyarrow as pa
import pytest

from bench.support.server import Server
from loki_py.client import Client, Entry, SqlFailed
from loki_py.client.export import NEWEST_NS, ExportQuery, exported
from loki_py.client.sql import fetching
from loki_py.client.sql.database import Options, database_of

pytestmark = pytest.mark.slow

S = 10**9
START_S = int(time.time()) - 20_000
MIDDLE = f"'{datetime.fromtimestamp(START_S + 5_000, UTC):%F %T}'"
WEB = """logql('{service_name="web"} | json')"""
DB = """logql('{service_name="d.b"} | logfmt')"""
NOTHING = """logql('{service_name="none"} | json')"""
ODD = """logql('{service_name="odd"} | json')"""
ODD_LINES = [
    {"took": "1m30s", "id": "007", "n": "-", "v": "1e5", "mix": 5, "Big": 2**62},
    {"took": "12ms", "id": "12", "n": 10, "v": "2", "mix": "many", "line": "own"},
    {"took": "1.5s", "id": "9", "n": 9.5, "v": "3", "mix": 40, "timestamp": "then"},
]


def rows_of_services():
    rng = random.Random(1)
    for n in range(600):
        service = ("web", "d.b", "dxb")[n % 3]
        fields = {"status": rng.choice([99, 200, 503]), "who": rng.choice("abc")}
        if service != "web":
            fields = {"ms": rng.randrange(2_000)}
        logfmt = " ".join(f"{name}={value}" for name, value in fields.items())
        yield {
            "timestamp": datetime.fromtimestamp(START_S + n * 20, UTC),
            "service_name": service,
            "line": json.dumps(fields) if service == "web" else logfmt,
            "trace_id": f"t{rng.randrange(150)}" if service != "dxb" else None,
            **dict.fromkeys(("status", "who", "ms")),
            **fields,
        }


ROWS = [*rows_of_services()]


@pytest.fixture(scope="module")
def client():
    entries = [
        Entry(
            {"service_name": row["service_name"]},
            row["line"],
            int(row["timestamp"].timestamp()) * S,
            {"trace_id": row["trace_id"]} if row["trace_id"] else {},
        )
        for row in ROWS
    ]
    with Server() as server:
        server.start()
        with Client(server.url) as client, Client(server.url, tenant="odd") as odd:
            client.push(entries[:400])
            httpx.post(f"{server.url}/flush", timeout=60).raise_for_status()
            client.push(entries[400:])
            odd.push_lines({"service_name": "odd"}, [*map(json.dumps, ODD_LINES)])
            yield client


@pytest.fixture
def odd(client):
    with Client(client.connections.server.url, tenant="odd") as odd:
        yield lambda text: [tuple(row.values()) for row in odd.sql(text)]


def run(client, statement):
    """Return the rows, and the exports that they took."""
    asked = []

    def source(query):
        asked.append(query)
        return exported(client.connections, query, pytest.fail)

    with database_of(source, Options(ExportQuery(""), pytest.fail)) as database:
        return database.table_of(statement), asked


def on_whole_tables(statement):
    with duckdb.connect() as whole:
        whole.sql("SET TimeZone = 'UTC'")
        whole.register("rows", pa.Table.from_pylist(ROWS))
        for view, columns, where in (
            ("logs", "", "true"),
            ("web", ", status, who", "service_name = 'web'"),
            ("db", ", ms", "service_name = 'd.b'"),
        ):
            whole.sql(
                f"CREATE VIEW {view} AS SELECT timestamp, service_name, line, trace_id"
                f"{columns} FROM rows WHERE {where}"
            )
        plain = statement.replace(WEB, "web").replace(DB, "db")
        return whole.sql(plain).to_arrow_table()


STATEMENTS = re.split(
    r"\n(?! )",
    f"""\
SELECT count(*) FROM logs
SELECT max(status) FROM {WEB} w, (SELECT 'open' AS state) WHERE state = 'open'
SET default_collation = 'nocase'; SELECT count(*) FROM logs WHERE service_name = 'WEB'
SET default_order = 'desc'; SELECT line FROM logs ORDER BY timestamp LIMIT 3
SELECT count(v) FROM (SELECT ms FROM {DB}) UNPIVOT (v FOR k IN (ms))
SELECT count(*) FROM logs WHERE timestamp >= {MIDDLE} AND timestamp <= {MIDDLE}
SELECT count(*) FROM logs WHERE {MIDDLE} > timestamp OR service_name = 'web'
SELECT count(*) FROM logs WHERE NOT (timestamp > {MIDDLE} AND service_name = 'web')
SELECT count(*) FROM logs WHERE timestamp NOT BETWEEN '2000-01-01' AND {MIDDLE}
SELECT count(*) FROM logs WHERE timestamp > {MIDDLE} AND timestamp < '2000-01-01'
SELECT count(*) FROM logs WHERE service_name IN ('d.b', 'it''s') OR false
SELECT count(*) FROM logs WHERE service_name = 'web' AND service_name = 'dxb'
SELECT count(*) FROM logs WHERE service_name NOT IN ('web')
SELECT count(trace_id) FROM logs WHERE service_name = 'dxb'
SELECT count(*) FROM logs WHERE timestamp > '2200-01-01' OR timestamp > '9999-01-01'
SELECT count(*) FROM logs WHERE timestamp > '1900-01-01'
SELECT LINE, Trace_Id FROM LOGS ORDER BY timestamp DESC LIMIT 3
SELECT line FROM logs ORDER BY timestamp LIMIT 2 OFFSET 5
SELECT line AS timestamp FROM logs ORDER BY timestamp LIMIT 2
WITH x AS (FROM logs ORDER BY timestamp LIMIT 9) SELECT count(*) FROM x WHERE
    service_name = 'web'
WITH x AS (FROM logs WHERE line LIKE 'ms%') SELECT line FROM x ORDER BY timestamp DESC
    LIMIT 300
WITH logs AS (SELECT line FROM logs WHERE service_name = 'web') SELECT max(line) FROM
    logs
SELECT n FROM (SELECT *, row_number() OVER (ORDER BY timestamp) AS n FROM logs) WHERE
    service_name = 'd.b'
SELECT count(*) FROM (SELECT DISTINCT * FROM logs)
SELECT count(service_name) FROM (FROM logs UNION FROM logs)
SELECT count(*) FROM logs a JOIN logs b USING (trace_id) WHERE a.service_name = 'web'
    AND b.service_name <> 'web'
SELECT count(*), count(b.line) FROM logs a LEFT JOIN logs b ON a.trace_id = b.trace_id
    AND b.service_name = 'd.b' WHERE a.service_name = 'web'
SELECT count(*) FROM logs a ASOF JOIN logs b ON a.timestamp > b.timestamp WHERE
    a.service_name = 'web' AND b.service_name = 'web'
SELECT status, max(ms) FROM {WEB} JOIN {DB} USING (trace_id) GROUP BY ALL
SELECT count(*) FROM {WEB} NATURAL JOIN {DB}
SELECT status AS ms, count(*) FROM {WEB} WHERE ms > 100 GROUP BY ms
SELECT DISTINCT status FROM {WEB} ORDER BY status LIMIT 1
SELECT count(*) FROM {WEB} WHERE status >= 500 AND who.upper() = 'A'
SELECT sum(ms) FROM {DB} d WHERE EXISTS (SELECT 1 FROM {WEB} w WHERE w.trace_id =
    d.trace_id AND status = 503)
SELECT w.status FROM (SELECT * FROM {WEB}) w WHERE w.timestamp < {MIDDLE}
SELECT max(COLUMNS('^(status|who)$')) FROM {WEB}
SELECT max(w).status FROM (SELECT status FROM {WEB}) w
SELECT who, x FROM {WEB}, unnest([status, 1]) t(x)
SELECT list_transform([status], lambda x: x + 1) FROM {WEB}
SELECT who FROM {WEB} QUALIFY rank() OVER (PARTITION BY who ORDER BY timestamp) = 1
PIVOT (SELECT who, status FROM {WEB}) ON who USING sum(status)
FROM (SELECT who, status FROM {WEB}) PIVOT (sum(status) FOR who IN ('a', 'b'))
CREATE TABLE t AS SELECT ms FROM {DB}; SET threads = 1; SELECT sum(ms) FROM t; --
SELECT status FROM {WEB} UNION ALL SELECT ms FROM {DB} ORDER BY status DESC LIMIT 4""",
)


@pytest.mark.parametrize("statement", STATEMENTS, ids=range(len(STATEMENTS)))
def test_result_is_that_on_whole_tables(client, statement):
    def rows_of(table):
        return sorted(
            zip(*(c.to_pylist() for c in table.columns), strict=True), key=str
        )

    assert rows_of(run(client, statement)[0]) == rows_of(on_whole_tables(statement))


def test_only_the_used_columns_times_and_services_are_fetched(client):
    _, [logs, web] = run(
        client,
        f"""WITH x AS (FROM logs) SELECT count(*) AS lines FROM x
        WHERE service_name IN ('d.b', 'web') AND timestamp >= {MIDDLE}
        AND trace_id IN (SELECT trace_id FROM {WEB} WHERE line LIKE '%503%')
        GROUP BY ALL ORDER BY ALL""",
    )

    assert logs.query == r'{service_name=~"d\\.b|web"}'
    assert {*logs.columns} == {"timestamp", "service_name", "trace_id"}
    assert (round(logs.start_ns / S), logs.end_ns) == (START_S + 5_000, NEWEST_NS)
    assert ({*web.columns}, web.start_ns) == ({"line", "trace_id"}, 0)


def test_relative_times_and_limits_reach_the_store(client):
    _, [recent] = run(client, "FROM logs WHERE timestamp > now() - INTERVAL 2 HOUR")
    _, [newest] = run(client, "FROM logs LIMIT 1")

    assert time.time() - recent.start_ns / S == pytest.approx(7_200, abs=60)
    assert newest.direction == "backward"


def test_star_has_the_documented_columns(client):
    names_of = lambda text: run(client, text)[0].column_names  # noqa: E731

    assert names_of("FROM logs") == [
        *("timestamp", "nanos", "service_name", "labels", "line", "metadata"),
        *("detected_level", "trace_id", "level"),
    ]
    assert names_of(f"FROM {DB}") == [
        *("timestamp", "line", "detected_level", "ms", "service_name", "trace_id")
    ]


def test_unknown_column_lists_similar_ones(client):
    with pytest.raises(SqlFailed, match=r"column stauts\. Similar columns: status"):
        client.sql(f"SELECT stauts FROM {WEB}")


def test_column_that_a_subquery_lacks_is_not_taken_from_the_outer_query(client):
    inner = """SELECT trace_id FROM logql('{service_name="dxb"}')"""

    with pytest.raises(SqlFailed, match="has the column trace_id"):
        client.sql(f"SELECT count(*) FROM logs WHERE trace_id IN ({inner})")


def test_empty_table_has_any_column(client):
    found = client.sql(
        f"SELECT count(a), avg(took), max(lower(a)) FROM {NOTHING} "
        f"JOIN {WEB} USING (trace_id) WHERE took > 5 AND status = 200"
    )

    assert [[*row.values()] for row in found] == [[0, None, None]]


def test_types_follow_from_all_values_and_from_their_use(odd):
    assert odd(f"SELECT took, id, n, v, big FROM {ODD} ORDER BY took") == [
        (timedelta(milliseconds=12), "12", 10.0, "2", None),
        (timedelta(seconds=1.5), "9", 9.5, "3", None),
        (timedelta(seconds=90), "007", None, "1e5", 2**62),
    ]
    assert odd(f"SELECT count(*) FROM {ODD} WHERE took > '1s'") == [(2,)]
    assert odd(f"SELECT n FROM {ODD} WHERE n LIKE '1%' OR n = 'none'") == [("10",)]
    assert odd(f"SELECT max(line_), max(timestamp_) FROM {ODD}") == [("own", "then")]


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ("SELECT max(status) FROM {} WHERE status <> '' AND status != 'n/a'", 503),
        ("SELECT min(status) FROM {} WHERE status NOT IN ('x', '200')", 99),
        ("SELECT min(status) FROM {} WHERE status >= '100' AND 'é' <> status", 200),
        ("SELECT min(status) FROM {} WHERE status LIKE '%9' OR length(status) = 3", 99),
        (
            """WITH t AS (SELECT if(status >= 500, 'bad', 'ok') AS status FROM {})
            SELECT max(status) FROM t WHERE status = 'bad' GROUP BY ALL""",
            "bad",
        ),
    ],
)
def test_use_as_text_keeps_the_order_of_numbers(client, statement, expected):
    assert run(client, statement.format(WEB))[0][0][0].as_py() == expected


def test_durations_compare_with_any_spelling(odd):
    for condition in ("took > '1 second'", "took > '00:00:01' AND took <> ''"):
        assert odd(f"SELECT count(*) FROM {ODD} WHERE {condition}") == [(2,)]
    assert odd(f"SELECT id FROM {ODD} WHERE n = '-'") == [("007",)]
    assert odd(f"SELECT id FROM {ODD} WHERE took LIKE '%ms'") == [("12",)]


def test_labels_of_logs_can_be_pivoted(client):
    with Client(client.connections.server.url, tenant="pods") as pods:
        pods.push_lines({"pod": "a", "env": "prod"}, ["1", "2"])
        found = pods.sql("FROM logs PIVOT (count(*) FOR env IN ('prod') GROUP BY pod)")

    assert [*found] == [{"pod": "a", "prod": 2}]


def test_sorting_numbers_among_words_warns(client):
    with Client(client.connections.server.url, tenant="odd") as odd:
        [warning] = odd.sql(f"SELECT mix FROM {ODD} ORDER BY 1").warnings
        [other] = odd.sql(f"SELECT max(n) FROM {ODD} WHERE n LIKE '%0'").warnings

    assert warning.startswith("mix is ordered as text")
    assert other.startswith("n is ordered as text")


def test_options_limit_all_tables_and_samples_count_each_line_once(client):
    counts = """logql('sum(count_over_time({service_name="web"}[10m]))')"""
    statement = f"SELECT (SELECT count(*) FROM logs) AS n, sum(value) FROM {counts}"
    end = (START_S + 60) * S

    assert client.sql(statement).to_polars().rows() == [(600, 200)]
    assert client.sql(statement, end=end, since="40s").to_polars()["n"][0] == 2
    shifted = statement.replace("[10m]", "[10m] offset 1h")
    assert client.sql(shifted).to_polars().rows() == [(600, 200)]


def test_tables_beyond_the_held_bytes_are_copied(client, monkeypatch):
    monkeypatch.setattr(fetching, "HELD_BYTES_MAX", 2_000)
    statement = f"SELECT sum(status), sum(ms) FROM {WEB} JOIN {DB} USING (trace_id)"

    assert (
        run(client, statement)[0].to_pylist() == on_whole_tables(statement).to_pylist()
    )


@pytest.mark.parametrize(
    ("statement", "reason"),
    [
        ("", "no statement"),
        ("SELEC 1", "syntax error"),
        ("FROM logql(concat('{', '}'))", "one query in single quotes"),
        ("SELECT " + "(" * 400 + "1" + "+1)" * 400, "nested too deeply|depth"),
    ],
)
def test_wrong_statement_says_why(client, statement, reason):
    with pytest.raises(SqlFailed, match=reason):
        client.sql(statement)


@pytest.mark.parametrize(
    "statement",
    [
        "FROM read_text('{file}')",
        "FROM '{file}'",
        "FROM glob('{file}')",
        "COPY (SELECT 1) TO '{file}'",
        "SELECT 1; SELECT 2",
        "SET enable_external_access = true",
        "FROM enable_logging(storage = 'stdout')",
        "FROM query('FROM read_text(''{file}'')')",
    ],
)
def test_sandbox_reaches_no_file(client, statement, tmp_path):
    file = tmp_path / "own.csv"
    file.write_text("a\n1\n")
    source = partial(exported, client.connections, warn=print)
    options = Options(ExportQuery(""), print, is_sandboxed=True)

    with pytest.raises(SqlFailed), database_of(source, options) as database:
        database.table_of(statement.format(file=file))

    assert file.read_text() == "a\n1\n"


def test_result_says_that_its_limit_has_cut_it(client):
    query = partial(client.query, '{service_name="web"}', since=timedelta(days=1))
    with Client(client.connections.server.url, tenant="many") as many:
        many.push_lines({"app": "a"}, ["a"] * 1_001)
        with pytest.warns(UserWarning, match="cut the result to 1000"):
            assert len(many.query('{app="a"}', since="1h30m")) == 1_000

    assert [query(limit=n).is_truncated for n in (199, 200, None)] == [
        True,
        False,
        False,
    ]
    assert repr(query(limit=5)) == "<5 entries of 1 streams, truncated by the limit>"
    with pytest.raises(ValueError, match="not a duration"):
        client.labels(since="yesterday")
