"""What one server process is made of, and the only place that constructs services.

Reading order: `serve`, `wiring`, `components` and `parts`, with `stores`,
`former_store`, `retention_log`, `installation`, `cluster`, `member_settings`,
`membership`, `stateful_set`, `shared_formats`, `ring_metrics`, `security`, `compactor`,
`ruler` and `feeder`; `routes` are added after the start. `machine` and `memory` are
about the machine, `http_protocol` and `websockets` about connections.
`body_process` and `merge_process` are processes of their own, `store_checks` and
`local_checks` serve commands. `stop_deadline` bounds the stop.
`lake` constructs the optional lake.
"""
