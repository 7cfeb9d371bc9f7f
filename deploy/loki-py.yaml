auth_enabled: true                  # every request must name its tenant
security:
  enabled: true
  tokens_file: /etc/loki-py/tokens.yaml

server:
  http_listen_address: ${ADDRESS}
  http_listen_port: 3100
  grpc_listen_address: ${ADDRESS}
  grpc_listen_port: 9095
otlp:
  grpc_listen_port: 0               # OTLP arrives over HTTP, through the load balancer

common:
  instance_id: ${NAME}
  path_prefix: /var/lib/loki-py
  replication_factor: 3
  ring:
    kvstore:
      store: etcd
      etcd:
        endpoints: [10.0.0.1:2379, 10.0.0.2:2379, 10.0.0.3:2379]
  storage:
    s3:
      endpoint: ${S3_ENDPOINT}
      region: ${S3_REGION}
      bucketnames: ${S3_BUCKET}
      access_key_id: ${S3_ACCESS_KEY}
      secret_access_key: ${S3_SECRET_KEY}
      s3forcepathstyle: true        # false for AWS

chunk_store_config:
  chunk_cache_config:
    memcached_client:
      addresses: 10.0.0.1:11211,10.0.0.2:11211,10.0.0.3:11211

limits_config:
  retention_period: 30d
runtime_config:
  file: /etc/loki-py/overrides.yaml
