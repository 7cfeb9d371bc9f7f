"""Access for other query engines.

`iceberg` is the REST catalog, `flight` the Arrow Flight listener.
"""
