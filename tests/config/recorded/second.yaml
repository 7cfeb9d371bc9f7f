overrides:
  both: {ingestion_rate_mb: 20, shard_streams: {desired_rate: 3MB}, required_labels: [b]}
  unset-later: {max_query_series: , shard_streams: }
  empty-later:
