"""Build prefilters and line searches from plain strings."""

from loki_py.logql.stages.search import LiteralSearch
from loki_py.scan.prefilter import LineNeedle, Prefilter


def prefilter_with(*clauses):
    """Return a case-insensitive prefilter that needs one string of each clause."""
    return Prefilter(tuple(LineNeedle(tuple(each)) for each in clauses))


def search_for(*literals):
    """Return a search for lines that contain all of these strings."""
    return LiteralSearch(Prefilter.of_literals(*literals))
