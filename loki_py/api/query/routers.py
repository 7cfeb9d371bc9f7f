"""The routers that only read logs, so that workers can serve them; busiest first."""

from loki_py.api.query import index, insights, labels, queries, tail

READS = queries.router, labels.router, index.router, insights.router, tail.router
