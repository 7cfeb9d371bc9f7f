"""The ingester makes entries durable and queryable at once, and flushes them later.

`service` connects the parts. A push goes to `intake`, which applies `admission`. The
packages follow the life of an entry: `wal` and `head`, then `blocks`, then `flush`. At
a start, `recovery` rebuilds the heads from the WAL, `expected_files` finds the files
that have vanished, and `losses` has what is lost.

Queriers are served by `scans`, with `range_digests`, and by `tails`. `metrics` counts.
`stagger` spreads cuts and flushes over time.
"""
