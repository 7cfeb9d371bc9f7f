"""The routes that operate the store.

`process` (readiness, metrics, configuration), `ring` with `ring_pages`, `compactor`,
`deletes`, `feeder`, and `rules` with `rule_status`.
"""
