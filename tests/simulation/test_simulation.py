"""The store passes the simulator's checks, and the simulator detects injected bugs."""

import json
import re
import subprocess
import time
from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest
from simulation.defects import DEFECTS
from simulation.generation import history_of
from simulation.history import parse_history
from simulation.steps import KINDS, check_step

SCRIPT = Path(__file__).parents[2] / "scripts" / "simulate"
HISTORIES = sorted((Path(__file__).parent / "histories").glob("*.txt"))
SHORT_LINES = 30
"""Longer histories are replayed only with --nightly."""

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_800)]


def simulate(*arguments):
    """Return the exit status, the lines before the summary, and the summary."""
    done = subprocess.run(
        [SCRIPT, *map(str, arguments)], capture_output=True, text=True
    )
    text, _, summary = done.stdout.rstrip().rpartition("\n")
    assert summary.startswith("{"), done.stderr
    return done.returncode, text, json.loads(summary)


def test_fixed_seeds_find_no_failure(nightly):
    """A new step changes what seeds draw; if coverage is lost, choose other seeds."""
    reached = Counter()
    for seeds in ["40-69"] if nightly else [0, 314]:
        status, text, summary = simulate("--seeds", seeds)
        assert (status, summary["failures"], text) == (0, 0, "")
        reached += summary["reached"]

    assert reached["responses compared"] > 100
    assert reached.keys() >= {
        "replicas: 1",
        "replicas: 3",
        "disk lost within the tolerance",
        "ring repaired",
        "tenants with equal label sets",
        "restricted responses compared",
        "day divided",
        "packs kept by a merge",
        "merges postponed",
    }


@pytest.mark.nightly
@pytest.mark.timeout(3_600)
def test_new_seeds_find_no_failure_and_cover_every_step_and_fault():
    first = int(time.time())

    _, text, summary = simulate(
        "--seeds", f"{first}-{first + 9_999}", "--seconds", 2_400
    )

    assert (summary["failures"], text, summary["unreached"]) == (0, "", []), text


def test_saved_regression_histories_replay_without_failure(nightly):
    short = [path for path in HISTORIES if path.read_text().count("\n") <= SHORT_LINES]
    paths = HISTORIES if nightly else short

    status, text, summary = simulate("--replay", *paths, "--shrink-seconds", 0)

    assert (status, text, summary["seeds"]) == (0, "", len(paths))


@pytest.mark.nightly
def test_replay_is_deterministic_across_interpreters_and_runs(tmp_path):
    history = next(each for each in map(history_of, range(99)) if each.setup.nodes == 3)
    history = replace(history, steps=history.steps[:25])
    (path := tmp_path / "history.txt").write_text(str(history))

    _, once, _ = simulate("--replay", path, "--trace")
    _, twice, _ = simulate("--replay", path, path, "--trace")

    assert parse_history(str(history), check_step) == history
    assert "to node-" in once
    assert twice == f"{once}\n{once}"


@pytest.mark.nightly
def test_replaying_a_printed_history_gives_the_same_digest_as_its_seed(tmp_path):
    seed = next(n for n in range(99) if history_of(n).setup.nodes == 1)
    (path := tmp_path / "history.txt").write_text(str(history_of(seed)))

    summaries = simulate("--seeds", seed)[2], simulate("--replay", path)[2]

    assert summaries[0]["digest"] == summaries[1]["digest"]


@pytest.mark.nightly
def test_failure_is_shrunk_to_a_history_that_fails_only_with_the_defect(tmp_path):
    defect = "--defect", "no-wal-fsync"
    lines = ["setup seed=1", "set ingester.block_size=2KB"]
    for seed in range(4):
        lines += [f"push node=0 tenant=small lines=3 seed={seed}"]
        lines += ["query node=0 tenant=small kind=everything"]
    # The restart has time to end, so that the query does not need the wait after it.
    restart = "restart node=0 how=power seed=2 then_ms=10000"
    lines += [restart, "wait seconds=5", lines[-1], lines[-2]]
    (path := tmp_path / "long.txt").write_text("\n".join(lines))

    status, text, _ = simulate("--replay", path, *defect)

    shrunk = parse_history(text)
    assert (status, shrunk.setup.settings) == (1, {})
    assert [step.name for step in shrunk.steps] == ["push", "restart", "query"]
    assert "lines are missing" in text
    path.write_text(text)
    assert simulate("--replay", path, *defect, "--shrink-seconds", 0)[0] == 1
    assert simulate("--replay", path)[0] == 0


@pytest.mark.nightly
@pytest.mark.parametrize("defect", DEFECTS)
def test_random_histories_find_an_injected_defect_within_forty_seeds(defect):
    options = "--defect", defect, "--shrink-seconds", 0

    status, text, summary = simulate("--seeds", "0-39", *options)

    assert (status, summary["failures"]) == (1, 1)
    assert "in the simulator" not in text


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("push 3", "line 1: expected name=value after 'push'"),
        ("explode node=1", "unknown step 'explode'"),
        ("push node=1", "expected push node=0|1|2|3|4|5|6|7|8 tenant=large|small"),
        ("restart node=0 how=pwoer", "line 1: how=pwoer; expected restart"),
        ("wait seconds=1\nskip hours=-3", "line 2: hours is a whole number, 1 or more"),
        ("setup nodes=3 factor=3 zones=2", "line 1: zones is 0, or factor or more"),
        ("setup\nrecover\nsetup", "line 3: a file has one history"),
        ("# nothing", "there is no step"),
    ],
)
def test_invalid_history_is_refused(text, error):
    with pytest.raises(ValueError, match=re.escape(error)):
        parse_history(text, check_step)


@pytest.mark.parametrize(
    "line", ["set ingester.head_size=banana", "threshold errors.X=1"]
)
def test_invalid_setting_is_a_usage_error(tmp_path, line):
    (path := tmp_path / "history.txt").write_text(f"{line}\nrecover")

    done = subprocess.run([SCRIPT, "--replay", path], capture_output=True, text=True)

    assert (done.returncode, done.stdout) == (2, "")
    assert line.split()[1].partition("=")[0] in done.stderr


def test_simulation_docs_list_every_step_and_defect_and_have_a_valid_example():
    page = (SCRIPT.parents[1] / "docs/internals/simulation.md").read_text()
    example = page.partition("```text")[2].partition("```")[0]

    assert [name for name in (*KINDS, *DEFECTS) if f"`{name}`" not in page] == []
    assert len(parse_history(example, check_step).steps) == 4


@pytest.mark.nightly
def test_traffic_of_a_cluster_follows_the_model_of_the_sizing_guide():
    status, text, queries = simulate("--traffic", 6)

    idle, pushes, _ = map(json.loads, text.splitlines())
    assert status == 0
    assert idle["etcd_per_member_s"]["write"] == pytest.approx(0.2, abs=0.02)
    assert idle["etcd_per_member_s"]["written_bytes"] < 35
    assert pushes["calls"]["PushGroup"] / pushes["requests"] == pytest.approx(2.5, 0.1)
    assert queries["calls"]["Select"] / queries["requests"] == 4
