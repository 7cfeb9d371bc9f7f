"""The routers that only read logs, so that workers can serve them; busiest first."""

from loki_py.api.query import export, index, insights, labels, queries, tail

READS = [each.router for each in (queries, labels, index, insights, tail, export)]
