"""Which instances exist, which of them own a stream, and which may hold data.

Reading order: `desc` (members and heartbeats), `holder_desc` (holders and repair
markers), `encoding` (their stored form), `tokens` (choosing an instance's tokens),
`lookup` (the owners of a token), `shards` (a tenant's part of the ring), `claims`
(whose entries a holder has), `replication` (quorums), `repairs` (recovery from a lost
disk), `history` (what a disk remembers), `views` (detecting stale readers), `reports`
(detecting misconfiguration), `settings`, `clocks`, `status` and `affected` (for
operators); then those that use the store or clock: `identity`, `lifecycler` (maintains
our own entry), `holder_encoding`, `holder_mirror`, `key_mirror` and `mirror` (the last
known state), `watcher` (feeds a mirror), `heartbeats`, `kv_compaction`, `holder_keys`
(records which instances may hold data), `claim_keys` and `holders` (reads those keys).

This package does not depend on the ingester's code.
"""
