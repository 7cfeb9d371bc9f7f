"""Which instances exist, and which of them own a stream.

Reading order: `desc` (instances and their encoding), `tokens` (where an instance sits),
`lookup` (who owns a token), `replication` (how many must respond), `settings`; then
what does I/O: `holders` (who may hold data), `lifecycler` (maintains our own entry),
`watcher` (keeps a snapshot).

Nothing here knows what an ingester is.
"""
