"""Which instances exist, which of them own a stream, and which may hold data.

Reading order: `desc` (instances and their encoding), `tokens` (where an instance sits),
`lookup` (who owns a token), `replication` (how many must respond), `repairs` (what
follows from a lost disk), `views` (whose knowledge is outdated), `settings`, `status`
(for operators); then what uses the store or the clock: `identity`, `lifecycler`
(maintains our own entry), `mirror` (the last known state), `watcher` (feeds a mirror),
`holder_keys` (writes who may hold data) and `holders` (reads that).

Nothing here knows what an ingester is.
"""
