"""Insights: the top values and patterns of a log query, and what changed in it.

Reading order: `service` draws random rows with a `reservoir`, in `strata`, and `sample`
turns the rows into tables. `fields` summarizes a sample. `patterns` ranks counted
keys, which `key_patterns` groups. `conditions` prints the LogQL filter for each result.
`traces` has the queries that find one request.

"What changed?": `features` and `numbers` list what lines have in common, with the
help of `message_numbers`, `tracebacks` and `traceback_forms`. `evidence` scores how
much each feature changed, `candidates` selects and classifies them, `findings` groups
them, and `changes` ranks the groups.
"""
