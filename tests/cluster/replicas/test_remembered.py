"""What is remembered of replicas is bounded, and forgotten in time."""

from loki_py.cluster.replicas.source import SUSPECT_NS, Suspects


def test_suspects_are_forgotten_in_time():
    """Whether anybody asks for them, or further ones come."""
    suspects = Suspects()
    suspects.add("a", 0)
    suspects.add("b", SUSPECT_NS - 1)

    assert set(suspects.at(SUSPECT_NS - 1)) == {"a", "b"}
    assert set(suspects.at(SUSPECT_NS)) == {"b"}
    suspects.add("c", 3 * SUSPECT_NS)
    assert list(suspects._until_ns) == ["c"]
