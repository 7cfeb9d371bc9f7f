"""Check what the members of a cluster assume about each other.

`store` proves that this process has the cluster's object store, `addresses` that it
reaches the ingesters, and `reporter` publishes the results with its settings.
"""
