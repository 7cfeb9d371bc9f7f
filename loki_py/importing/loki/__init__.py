"""Read the bucket of a Loki, for an import.

The formats: `index` and `chunks`, on top of `reader`. `bucket` finds their objects,
`catalog` chooses the chunks, and `days` turns them into batches.
"""
