"""Turn logs that exist elsewhere into batches of entries, and backfill them.

Every import is source → decoder → `EntryBatch` → backfill. Decoding is deterministic,
so a repeated import only sends duplicates, which the store drops. What a decoder
guesses from a file's start, it checks against the rest (decision 22).

Reading order: `pipeline` (what all imports share), `checkpoints`, `options`, `notes`;
`sources`, `buckets`, `pipes`, `docker`; `files`, `unpacking`, `archives`; `content`
(which decoder a file gets), the packages `formats` and `times`, `assembly`. `loki`
reads Loki's buckets.
"""
