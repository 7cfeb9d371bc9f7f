"""The routes for administering the store.

The modules are `process` (readiness, metrics, configuration), `compactor`, `deletes`,
`feeder`, `queries`, `status` (with refusals), `ring` (rendered by `ring_pages`) and
`rules` (rendered by `rule_status`).
"""
