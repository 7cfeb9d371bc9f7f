"""Execution of plans on columns.

Reading order: `stream_table`, `frame` (rows while they pass a pipeline),
`series` (rows to label sets), `stream_hash`, `portions`, `log_leaf` (log
queries), `tail_leaf` (tails); for metric queries `grid` (evaluation times and windows),
`reductions` and `whole_windows` (range functions), `summaries` and
`time_counts` (counts from times alone), `range_leaf`, `range_plan`; then `table`
(series, all at once or some at a time), `aggregate`, `binary`
(metric arithmetic) and `tree` (a whole expression).
"""
