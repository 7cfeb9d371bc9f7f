"""Replicas: compare what they hold, divide the work, evaluate it where the data is.

Reading order: `source` calls the ingesters of a ring, and `collection` waits for enough
of them; `assignment`, `lag`, `epochs` and `cover` decide which replica is read for
which entries; `remote_fragments` reads from another process; `partials` encodes results
that are evaluated remotely; `serving` and `outbox` are the ingester's side. `copies`
lets the compactor delete the local copies on all ingesters. `transport` carries the
messages.
"""
