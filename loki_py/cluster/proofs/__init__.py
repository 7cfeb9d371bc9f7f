"""Check what the members of a cluster assume about each other.

`store` proves that this process has the cluster's object store, `addresses` that it
reaches the ingesters, and `ignored_tenants` notices clients that expect tenancy in
vain. `security` makes tokens comparable. `reporter` publishes the results with the
process's settings, and `reports` finds the differences.
"""
