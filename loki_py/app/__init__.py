"""What one server process is made of, and the only place that constructs services.

Reading order: `serve` runs what `wiring` constructs for one of the `targets`, from an
`environment`. Every process has a `base`, with `stores` (and `former_store`),
`security`, `deletion` and `notifications`. The components are `ingester`, `querier`,
`distributor`, `compactor` (with `installation` and `retention_log`), `ruler`, `feeder`
and the optional `lake`, with their `listeners`; their `routes` are added after the
start.

`cluster` makes the process a member, with `member_settings`, `membership`,
`stateful_set`, `shared_formats` and `ring_metrics`. `machine` and `memory` are about
the machine, `http_protocol` and `websockets` about connections, and `stop_deadline`
bounds the stop. `body_process` and `merge_process` are processes of their own,
`store_checks` and `local_checks` serve commands.
"""
