# Per-tenant limits. runtime_config.file names this file, and changes take effect
# within runtime_config.period. Unset limits come from limits_config. An invalid
# file changes nothing; it is reported in the log and by the metric
# loki_runtime_config_last_reload_successful.
overrides:
  team-a:
    ingestion_rate_mb: 50
    ingestion_burst_size_mb: 100
    max_global_streams_per_user: 20000
  team-b:
    max_line_size: 1MB
    reject_old_samples: false
    max_query_length: 90d
