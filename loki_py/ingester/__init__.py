"""Hold recent entries: durable and readable at once, flushed later.

Reading order: `stream_table`, `head_rows`, `head`, `generation`, `admission`,
`selection` and `flush_records` decide; `blockstore`, `block_fragments`,
`range_digests`, `tails`, `cutter`, `flusher`, `hot_tier`, `flush_scheduler`,
`handover`, `damaged_files`, `eviction`, `recovery`, `metrics` and `service` act. In a
cluster, `disk_id`, `own_holder` and `repair` keep the ring's picture of the disk true.
"""
