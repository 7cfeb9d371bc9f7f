overrides:
  both: {retention_period: 365d, shard_streams: {enabled: false}, required_labels: [a]}
  unset-later: {max_query_series: 7, shard_streams: {enabled: false}}
  empty-later: {retention_period: 90d}
  no-values:
    max_line_size:
    retention_period:
    retention_stream:
    required_labels:
    policy_enforced_labels:
    discover_generic_fields:
    discover_service_name:
    shard_streams: {enabled: }
  maps:
    policy_enforced_labels: {audit: [who]}
    discover_generic_fields: {fields: {span: [spanId]}}
  empty-maps: {policy_enforced_labels: {}, required_labels: []}
  removed-key: {enforce_metric_name: false, max_query_series: 2.0e+3}
multi_kv_config: {primary: etcd}
