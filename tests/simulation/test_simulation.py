"""The store keeps its promises under the simulator, and the simulator can fail."""

import json
import subprocess
import time
from pathlib import Path

import pytest
from simulation.defects import DEFECTS
from simulation.history import parse_history

SCRIPT = Path(__file__).parents[2] / "scripts" / "simulate"
HISTORIES = sorted((Path(__file__).parent / "histories").glob("*.txt"))

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]


def simulate(*arguments):
    """Return the exit status, the lines before the summary, and the summary."""
    done = subprocess.run(
        [SCRIPT, *map(str, arguments)], capture_output=True, text=True
    )
    text, _, summary = done.stdout.rstrip().rpartition("\n")
    assert summary.startswith("{"), done.stderr
    return done.returncode, text, json.loads(summary)


def test_two_minutes_of_fixed_seeds_find_nothing():
    status, text, summary = simulate("--seeds", "0-29", "--seconds", 120)

    assert (status, summary["failures"], text) == (0, 0, "")
    assert summary["reached"]["responses compared"] > 100


@pytest.mark.nightly
@pytest.mark.timeout(3_600)
def test_new_seeds_find_nothing_and_reach_everything():
    first = int(time.time())

    _, text, summary = simulate(
        "--seeds", f"{first}-{first + 9_999}", "--seconds", 2_400
    )

    assert (summary["failures"], text, summary["unreached"]) == (0, "", [])


def test_histories_that_once_failed_pass():
    status, text, summary = simulate("--replay", *HISTORIES, "--shrink-seconds", 0)

    assert (status, text, summary["seeds"]) == (0, "", len(HISTORIES))


def test_history_does_the_same_in_another_interpreter_and_after_other_runs(tmp_path):
    printed = subprocess.check_output([SCRIPT, "--seeds", "0", "--print"], text=True)
    history = parse_history(printed)
    lines = printed.rstrip().splitlines()[: 40 - len(history.steps)]
    (path := tmp_path / "history.txt").write_text("\n".join(lines))

    _, once, _ = simulate("--replay", path, "--trace")
    _, twice, _ = simulate("--replay", path, path, "--trace")

    assert history.setup.is_cluster
    assert f"{history}\n" == printed
    assert twice == f"{once}\n{once}"


def test_failure_is_shrunk_to_a_history_that_fails_only_with_the_defect(tmp_path):
    defect = "--defect", "no-wal-fsync"
    lines = ["setup seed=1", "set ingester.block_size=2KB"]
    for seed in range(4):
        lines += [f"push node=0 tenant=small lines=3 seed={seed}"]
        lines += ["query node=0 tenant=small kind=everything"]
    lines += ["restart node=0 how=power", "wait seconds=5", lines[-1], lines[-2]]
    (path := tmp_path / "long.txt").write_text("\n".join(lines))

    status, text, _ = simulate("--replay", path, *defect)

    shrunk = parse_history(text)
    assert (status, shrunk.setup.settings) == (1, {})
    assert [step.name for step in shrunk.steps] == ["push", "restart", "wait", "query"]
    assert "lines are missing" in text
    path.write_text(text)
    assert simulate("--replay", path, *defect, "--shrink-seconds", 0)[0] == 1
    assert simulate("--replay", path)[0] == 0


@pytest.mark.nightly
@pytest.mark.parametrize("defect", DEFECTS)
def test_random_histories_find_a_defect_within_ten_minutes(defect):
    options = "--defect", defect, "--seconds", 600, "--shrink-seconds", 0

    status, text, summary = simulate("--seeds", "0-9999", *options)

    assert (status, summary["failures"]) == (1, 1)
    assert "in the simulator" not in text


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("push 3", "line 1: expected name=value after 'push'"),
        ("explode node=1", "unknown step 'explode'"),
        ("push node=1", "missing a required argument: 'tenant'"),
    ],
)
def test_invalid_history_is_refused(tmp_path, text, error):
    (path := tmp_path / "history.txt").write_text(text)

    done = subprocess.run([SCRIPT, "--replay", path], capture_output=True, text=True)

    assert done.returncode == 2
    assert error in done.stderr
