"""The plan of a leaf: a list of steps, which narrow fragments down to what is read.

Reading order: `planner` has the list; `tasks` and `step` are its vocabulary. Then the
steps: `replicas`, `hot_tier`, `tombstones`, `footers`, `rollups`, `prune`, `split` with
`sampling`, `cached`, `coalesce`, `peers`, `shapes` and `metadata_filter`. They use
`pack_fragments`, `pack_caches` and `row_filters`. `leading` and `shards` choose which
packs are planned next, and where. `explain` describes a plan that has run.
"""
