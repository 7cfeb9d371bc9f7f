"""Turn fragments into scan tasks: decide what is read, and how.

Pure, apart from the reader and the cache that are passed in. Reading order: `tasks`,
`pack_fragments`, `fetched_packs`, `shaped_rows`, `planner`; its steps `tombstones`,
`replicas`, `hot_flushes`, `rollups`, `shapes`, `portions`, `sampling`, `shards` and
`coalesce`; `explain`.
"""
