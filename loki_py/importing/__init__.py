"""Turn logs that exist elsewhere into batches of entries, and backfill them.

Every import is source → decoder → `EntryBatch` → backfill. Decoding is deterministic,
so a repeated import only sends duplicates, which the store drops.

Reading order: `pipeline` (what all imports share), `checkpoints`; `sources`,
`unpacking`, `files` (which decoder a file gets), `options`. Lines: `lines`,
`time_formats`, `times`, `levels`, `line_formats`, `assembly`. Others: `tables`,
`otlp_files`. Loki's buckets: `loki_reader`, `loki_index`, `loki_chunks`, `loki_bucket`,
`loki_catalog`, `loki_days`.
"""
