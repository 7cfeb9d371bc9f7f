"""The assembly of a server process, and the only place that constructs services.

Reading order: `serve` runs what `wiring` constructs for one of the `targets`, from an
`environment`. `data_folders` and `limit_checks` complete and check the settings.
Every process has a `base`, with `stores` (and `former_store`),
`security` (with `credentials`), `deletion` and `notifications`. The components are
`ingester` (with `volumes`), `querier`, `distributor`, `compactor` (with `installation`
and `retention_log`), `ruler`, `feeder` and the optional `lake`, with extra `listeners`.
`status` reports what the `self_check` and its `probes` (with `etcd_servers` and
`file_checks`) find. The HTTP `routes` are added after startup.

`cluster` makes the process a member, from its `rings`, `routing`, `proofs` and
`ring_ingester`; `serving` lets others call it. They use `member_settings`,
`membership`, `stateful_set`, `shared_formats` and `ring_metrics`. `lock`,
`permissions`, `machine` and `memory` manage host resources. `http_server` listens,
`http_protocol` and `websockets` limit connections, and `stop_deadline` limits shutdown
time. `body_process` and `merge_process` are child processes; `store_checks`,
`local_checks` and `backups` (with `backup_update`, `backup_losses` and `backup_checks`)
implement CLI commands.

With `worker_settings`, the main process has `workers`, which it starts through
`worker_sockets`. Each is a `worker_process`, whose `worker_server` runs a `worker`.
"""
