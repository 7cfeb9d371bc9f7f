"""Rules: groups of queries that produce alerts and new series.

Defining and storing: `groups`, `yaml_reading`, `yaml_printing`, `validation`, `store`;
`catalog` and `trial` serve the API.

Evaluating: `alerts` (their state machine), `templates` and `template_functions` (their
labels and annotations), `evaluation` (one rule), `alert_store` (alerts survive
restarts), `group_run` (one evaluation of a group), `group_task` (its schedule),
`service` (all groups).

Sending: `notifier` to Alertmanager, `sample_files` and `remote_write` to Prometheus;
both use `relabel`, `metrics` and `receivers`, which is built on `endpoints` (HTTP) and
`authorizers`. Without Alertmanager: `deliveries` (what is due), `outbox` (retries),
`webhooks` and `webhook_messages`.
"""
