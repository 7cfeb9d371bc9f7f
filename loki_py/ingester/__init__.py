"""Hold recent entries: durable and readable at once, flushed later.

Reading order: `stream_table`, `head_rows`, `head`, `generation`, `admission`,
`selection` and `flush_records` decide; `blockstore`, `block_fragments`,
`range_digests`, `tails`, `cutter`, `flusher`, `hot_tier`, `flush_scheduler`,
`handover`, `damaged_files`, `eviction`, `recovery`, `metrics` and `service` act.
"""
