"""Make a process a member of a cluster.

`cluster` puts it together from its `rings`, `routing`, `proofs` and `ring_ingester`,
and `serving` lets others call it. `membership` joins and leaves. `settings`,
`replication`, `shared_formats` and `ring_metrics` are what only a member has.
"""
