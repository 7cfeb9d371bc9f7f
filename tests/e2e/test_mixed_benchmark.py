"""The mixed benchmark: its workload is seeded, and the store gets every query right."""

import json
import lzma
import subprocess
import sys
from pathlib import Path

import polars as pl
import pytest
from fakes.required import require

from bench.support.mixed_targets import targets_of
from bench.workloads.mixed_logs import HOUR_NS, Incident, Workload
from bench.workloads.multiplied_logs import MultipliedLogs
from bench.workloads.queries import expected_of, queries_of
from bench.workloads.real_logs import RealLogs
from bench.workloads.reference import difference

PROGRAM = Path(__file__).parents[2] / "bench" / "mixed.py"


def entries(**options):
    return pl.concat(Workload(megabytes=1, **options).frames())


def run(*arguments):
    command = [sys.executable, PROGRAM, "--seed=5", *arguments]
    done = subprocess.run(command, capture_output=True, text=True)
    records = [json.loads(line) for line in done.stdout.splitlines()]
    assert not [record for record in records if record.get("problem")]
    assert done.returncode == 0, done.stderr
    return records


def test_seed_determines_the_lines_and_field_names_of_the_workload():
    lines = entries(seed=1)["line"]

    assert lines.equals(entries(seed=1)["line"])
    assert lines.str.len_bytes().sum() == pytest.approx(1e6, rel=0.05)
    assert Workload(seed=1).schemas != Workload(seed=2).schemas


def test_an_incident_changes_only_its_service_and_time():
    workload = Workload()
    service = workload.services_of("nested")[0].name
    span = workload.start_ns + HOUR_NS, workload.start_ns + 3 * HOUR_NS

    during = entries(incidents=[Incident(service, *span, error="disk on fire")])

    changed = during.filter(during["line"] != entries()["line"])
    assert set(changed["service_name"]) == {service}
    assert changed["timestamp_ns"].is_between(*span).all()
    assert changed["line"].str.contains("disk on fire").all()


@pytest.mark.parametrize("found", [{}, {"a": 1.001}, {"a": 1, "b": 0}])
def test_result_comparison_reports_a_missing_wrong_or_extra_value(found):
    assert difference(found, {"a": 1})
    assert not difference({"a": 1 + 1e-12}, {"a": 1})


def test_speed_target_names_its_worst_query_and_is_missed_by_a_wrong_result():
    def record(store, name, seconds, problem=""):
        state = "hot" if store == "this" else "disk"
        return {
            "megabytes": 1, "measured": "query", "kind": "scan", "memory_mib": 1,
            "store": store, "state": state, "name": name, "seconds": seconds,
            "problem": problem,
        }  # fmt: skip

    loki = [record("loki", name, 8) for name in "abc"]
    ours = [record("this", "a", 1), record("this", "b", 4)]

    scans, limited, *_ = targets_of(loki + ours)
    failed, *_ = targets_of([*loki, *ours, record("this", "c", 1, "wrong")])

    assert (scans["worst"], scans["case"], scans["missed"]) == (2, "b, hot", 1)
    assert limited["worst"] is None
    assert (failed["worst"], failed["case"], failed["missed"]) == (0, "c, hot", 2)


@pytest.mark.nightly
def test_every_benchmark_query_is_correct_on_hot_and_compacted_data():
    records = run("--megabytes=3", "--states=hot,compacted")

    queried = {(r["state"], r["name"]) for r in records if r.get("measured") == "query"}
    names = [query.name for query in queries_of(Workload(megabytes=1))]
    assert queried == {(s, name) for s in ("hot", "compacted") for name in names}
    written = {r["name"] for r in records if r.get("measured") == "write"}
    assert written == {"json", "otlp"}


@pytest.mark.nightly
def test_every_query_on_varied_logs_is_correct():
    records = run(
        "--varied", "--megabytes=3", "--flushes=2", "--states=flushed", "--no-otlp"
    )

    names = {r["name"] for r in records if r.get("measured") == "query"}
    assert names > {"word_in_any_case", "count_by_pattern", "max_of_irregular"}


@pytest.mark.nightly
def test_queries_generated_from_a_log_file_return_correct_results(tmp_path):
    workload, path = Workload(), tmp_path / "logs.jsonl.xz"
    rows = entries().select("stream", "timestamp_ns", "line", "trace_id").iter_rows()
    with lzma.open(path, "wt") as file:
        for stream, ns, line, trace in rows:
            labels = {k: f'{v} "\\(' for k, v in workload.streams[stream].items()}
            record = {"labels": labels, "ns": ns, "line": line}
            record |= (
                {"metadata": {"trace_id": trace, "stream": "out"}} if trace else {}
            )
            print(json.dumps(record), file=file)

    records = run("--real", path, "--states=flushed", "--no-otlp")

    names = {r["name"] for r in records if r.get("measured") == "query"}
    assert names > {"short_id_in_lines", "id_in_metadata", "count_by_json_field"}


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("\n", "has no entries"),
        ("\n{", "line 2: Input data was truncated"),
        ('{"labels":{},"ns":1,"line":""}', "line 1: no label service_name"),
    ],
)
def test_invalid_log_file_is_rejected_with_the_reason_and_line_number(
    tmp_path, text, error
):
    (tmp_path / "logs").write_text(text)

    with pytest.raises(SystemExit, match=error):
        RealLogs([tmp_path / "logs"], start_ns=0, span_ns=24 * HOUR_NS)


def test_log_file_with_one_short_line_is_a_valid_workload(tmp_path):
    (tmp_path / "logs").write_text('{"labels":{"service_name":"a"},"ns":1,"line":"hi"}')

    logs = RealLogs([tmp_path / "logs"], start_ns=0, span_ns=24 * HOUR_NS)

    assert expected_of(logs.queries(), logs.frames())["series"].result == {"a": 1}


def test_multiplied_logs_have_the_given_size_new_ids_and_pods_that_end(tmp_path):
    records = (
        {"labels": {"service_name": f"s{n % 2}"}, "ns": n, "line": f"id {n**9:032x}"}
        for n in range(100)
    )
    (tmp_path / "logs").write_text("\n".join(map(json.dumps, records)))
    times = {"start_ns": 0, "span_ns": 24 * HOUR_NS}

    logs = MultipliedLogs([tmp_path / "logs"], megabytes=0.35, streams=500, **times)

    frame, at = pl.concat(logs.frames()), pl.col("timestamp_ns")
    assert len(frame) == frame["line"].n_unique() == 10_000
    assert frame["timestamp_ns"].is_sorted()
    lives_ns = frame.group_by("stream").agg(at.max() - at.min())["timestamp_ns"]
    assert len(lives_ns) == pytest.approx(500, rel=0.1)
    assert lives_ns.max() < HOUR_NS


@pytest.mark.nightly
@pytest.mark.timeout(900)
def test_every_benchmark_query_is_correct_in_every_storage_state():
    require("minio")

    records = run("--megabytes=40")

    read = {
        r["state"] for r in records if r.get("selected_bytes") and r.get("requests")
    }
    assert read == {"s3", "s3_replicas", "s3_compacted"}
    assert {r["name"] for r in records if r.get("measured") == "change"} == {
        "late_line",
        "delete",
    }
