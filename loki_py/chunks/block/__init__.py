"""Block files: sorted, uncompressed entries on an ingester's disk. Pure.

Reading order: `format`, `line_checks`, `writer`, `reader`. The reader uses `parts` to
select runs, `sections` to verify and decode columns, and `rows` to extract entries.
"""
