"""The list of replicas suspected to be down is bounded, because its items expire."""

from loki_py.cluster.replicas.source import SUSPECT_NS, Suspects


def test_suspected_replicas_are_forgotten_after_a_timeout():
    """Expired suspects are removed both on lookup and when a suspect is added."""
    suspects = Suspects()
    suspects.add("a", 0)
    suspects.add("b", SUSPECT_NS - 1)

    assert set(suspects.at(SUSPECT_NS - 1)) == {"a", "b"}
    assert set(suspects.at(SUSPECT_NS)) == {"b"}
    suspects.add("c", 3 * SUSPECT_NS)
    assert list(suspects._until_ns) == ["c"]
