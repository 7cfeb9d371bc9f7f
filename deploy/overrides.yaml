overrides:
  team-a:
    ingestion_rate_mb: 20
    ingestion_burst_size_mb: 30
    retention_period: 90d
