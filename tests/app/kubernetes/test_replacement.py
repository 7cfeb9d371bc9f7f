"""A rollout stops a pod only if that leaves all others available."""

import pytest

from loki_py.app.kubernetes.replacement import Pod, next_to_replace

OLD = Pod("", "", is_outdated=True, is_ready=True, is_terminating=False, unchanged_s=99)
NEW = OLD._replace(is_outdated=False)
DOWN = OLD._replace(is_ready=False)


@pytest.mark.parametrize(
    ("states", "expected"),
    [
        ([OLD, OLD, OLD], "w-2"),
        ([OLD, OLD, NEW], "w-1"),
        ([NEW, NEW, NEW], None),
        ([DOWN, OLD, OLD], "w-0"),
        ([DOWN._replace(unchanged_s=5), OLD, OLD], None),
        ([NEW._replace(is_ready=False), OLD, OLD], None),
        ([OLD, OLD, NEW._replace(unchanged_s=1)], None),
        ([OLD._replace(is_terminating=True), OLD, OLD], None),
        ([OLD, OLD], None),
        ([OLD, OLD, OLD, OLD], None),
    ],
)
def test_next_pod_of_three(states, expected):
    pods = [pod._replace(name=f"w-{number}") for number, pod in enumerate(states)]

    chosen = next_to_replace(pods, {"w-0", "w-1", "w-2"})

    assert (chosen and chosen.name) == expected
