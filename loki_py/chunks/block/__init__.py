"""Block files: sorted, uncompressed entries on an ingester's disk. Pure.

Reading order: `format`, `line_checks`, `writer`; `reader`, which selects `parts`,
verifies `sections` and takes `rows` from them.
"""
