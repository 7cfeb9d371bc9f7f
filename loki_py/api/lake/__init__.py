"""Interfaces through which external query engines access the logs.

`iceberg` is the REST catalog, `flight` the Arrow Flight listener.
"""
