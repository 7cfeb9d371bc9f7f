"""Execution of plans on columns.

Reading order: `codes` (distinct values), `label_keys` (label sets as keys and hashes),
`stream_table`, `frame` (rows while they pass a pipeline), `series` (rows to label
sets), `portions`, `log_leaf` (log queries) with `entry_ids`, `tail_leaf` (tails). For
metric queries: `grid` (steps and windows), `table` (series as runs of steps),
`reductions` and `whole_windows` (range functions), `summaries`, `time_counts` (counts
from timestamps alone), `distinct_rows`, `range_leaf`, `range_plan` (pushes groupings
down); then `aggregate`, `empty_labels`, `binary` and `tree` (a whole expression).
`export_leaf` streams entries as Arrow batches.
"""
