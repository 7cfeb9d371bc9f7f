"""Check what the members of a cluster assume about each other.

`store` proves that this process has the cluster's object store, and `addresses` that it
reaches the ingesters. `security` proves that callers are members, and makes tokens
comparable. `reporter` publishes the results with the process's settings, and `reports`
finds the differences.
"""
