"""The ingester makes entries durable and queryable at once, and flushes them later.

Reading order: the logic is in `stream_slots`, `stream_table`, `head_rows`, `head`,
`generation`, `admission`, `selection` and `flush_records`; I/O and tasks are in
`blockstore`, `block_fragments`, `range_digests`, `scans`, `tails`, `cutter`, `intake`,
`flusher`, `flush_checks`, `flush_audit`, `hot_tier`, `flush_scheduler`, `handover`,
`damaged_files`, `eviction`, `idle_streams`, `recovery`, `metrics` and `service`. In a
cluster, `disk_id`, `history_files`, `own_holder` and `repair` keep the ring informed
about which disk holds this ingester's unflushed entries, and `claim_ledger`,
`own_claims` and `claim_keeper` about whose they are. `unflushed` reads an ingester's
files from another process.
"""
