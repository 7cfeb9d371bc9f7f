"""The list of suspect replicas is bounded, and its entries expire."""

from loki_py.cluster.replicas.source import SUSPECT_NS, Suspects


def test_suspects_expire():
    """They are removed both on lookup and when other suspects are added."""
    suspects = Suspects()
    suspects.add("a", 0)
    suspects.add("b", SUSPECT_NS - 1)

    assert set(suspects.at(SUSPECT_NS - 1)) == {"a", "b"}
    assert set(suspects.at(SUSPECT_NS)) == {"b"}
    suspects.add("c", 3 * SUSPECT_NS)
    assert list(suspects._until_ns) == ["c"]
