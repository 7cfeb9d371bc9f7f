"""Replicas: compare what they hold, divide the work, evaluate it where the data is.

Reading order: `source` calls the ingesters of a ring; `assignment` decides which
replica is read for which entries; `remote_fragments` reads from another process;
`partials` encodes the results that were evaluated there; `serving` and `outbox` are the
ingester's side. `copies` reaches all ingesters for the compactor. `transport` carries
the messages.
"""
