"""The plan of a leaf: a list of steps, which narrow fragments down to what is read.

Reading order: `planner` has the list; `tasks` and `step` are its vocabulary. Before the
steps: `replicas`, `flush_rows`. The steps: `hot_tier`, `tombstones`, `footers`,
`rollups`, `prune`, `split`, `cached`, `peers`, `shapes`, `metadata_filter`. They use
`pack_fragments`, `pack_caches`, `row_filters`, `sizes` and `sampling`.
`leading` and `shards` choose which rows come next, and where. `explain` describes it.
"""
