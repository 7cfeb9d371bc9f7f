# Every key, with its default. An empty file is a working configuration:
#
#   loki-py serve --config config/loki-py.yaml
#
# Names and nesting are Loki's where the meaning is Loki's. `--set key.path=value`
# overrides this file; `--config.expand-env` replaces ${NAME} and ${NAME:default}.
# Durations: 30s, 5m, 1h30m, 1w. Sizes: 256KB, 4MB, 2GB, powers of 1,024.

# The components to run: all; in a cluster also write (distributor, ingester),
# read (querier), backend (compactor, ruler), or one of these components.
target: all

# X-Scope-OrgID names the tenant; a request without it belongs to no_auth_tenant, or is
# refused with auth_enabled. With auto, a store keeps the mode that it has, and a new one
# separates tenants. auth_enabled: false without tenants_enabled turns tenancy off.
auth_enabled: false
tenants_enabled: auto
no_auth_tenant: fake

server:
  http_listen_address: 127.0.0.1    # 0.0.0.0 accepts remote connections
  http_listen_port: 3100
  http_path_prefix: ""              # every route is also served under this prefix, e.g. /logs
  http_tls_config:                  # files are read again while running
    cert_file: ""
    key_file: ""
    client_auth_type: NoClientCert  # or RequireAndVerifyClientCert
    client_ca_file: ""
  tls_min_version: VersionTLS12     # of HTTP
  admin_listen_address: ""          # metrics and admin calls are served here only
  admin_listen_port: 3101
  http_allowed_origins: []          # other origins that may send requests: https://logs.example.com
  grpc_listen_address: 127.0.0.1
  grpc_listen_port: 9095            # for the cluster, and for pushes over gRPC
  grpc_server_max_recv_msg_size: 256MB
  grpc_server_max_concurrent_streams: 1000
  grpc_tls_config:
    cert_file: ""
    key_file: ""
    client_auth_type: NoClientCert  # or RequireAndVerifyClientCert
    client_ca_file: ""
  http_server_read_timeout: 30s     # deadline for reading a whole request
  http_server_write_timeout: 30s    # a client that stalls this long is disconnected
  http_server_idle_timeout: 2m      # idle connections are closed after this
  graceful_shutdown_timeout: 30s    # time for running requests after SIGTERM
  log_level: info                   # debug, info, warn, error
  log_format: logfmt                # or json
  workers: 0                        # further processes for pushes and queries, or auto
  cache_scale: 1                    # multiplies the limits of the caches in memory

# If off, anyone who can connect may do everything. If on, every request but /ready and /docs
# needs a token: `Authorization: Bearer …`, or as the password of basic authentication.
security:
  enabled: false
  # Made by `loki-py token`, for example:
  #   - {name: grafana, sha256: '9f86d0…', tenants: [team-a], scopes: [read]}
  # "*" covers every tenant and the admin routes; scopes are read, write, metrics, admin.
  # With selectors: ['{team="a"}'], only the streams that match one of them can be read.
  tokens: []
  tokens_file: ""                   # more tokens, a YAML list, read again while running
  jwt:                              # an identity provider
    issuer: ""                      # its keys are found by OIDC discovery
    audience: ""
    audience_claim: aud             # client_id for Cognito's access tokens
    jwks_file: ""                   # its keys, instead of discovery
    ca_file: ""
    bearer_token_file: ""           # sent with discovery
    refresh_period: 5m
    #   - {name: team-a, claims: {groups: team-a}, tenants: [prod], scopes: [read]}
    roles: []
    name_claim: sub
    email_verified_claim: email_verified    # xms_edov for Entra ID
    tenants_claim: tenants          # these two give rights without a role
    scopes_claim: scope
    leeway: 30s
  issuers: []                       # more providers, each with the keys of jwt
  login:                            # single sign-on for the web UI
    url: ""                         # where users open it
    issuer: ""
    client_id: ""
    client_secret: ""
    cookie_secret: ""               # the same on all members
    scopes: [profile, email]
    session_duration: 12h
  reload_period: 10s                # how often key and certificate files are checked
  audit_file: ""                    # JSON lines; empty: our own log
  audit_reads: false                # also record who read what
  group_may_read: false             # our group may read our files too

lbac:
  enabled: false                    # honour the header X-Prom-Label-Policy

common:
  path_prefix: ./data               # all local data is below this
  replication_factor: 1             # ingesters that store each stream; with etcd, leave it out for 3
  instance_id: ""                   # part of object names; the machine's name if empty
  instance_addr: ""                 # where others reach us; empty: where gRPC listens
  ring:                             # how the processes of a cluster find each other
    kvstore:
      store: inmemory               # one process; etcd: a cluster
      prefix: collectors/
      etcd:
        endpoints: []               # host:port, tried in turn
        dial_timeout: 5s
        tls_enabled: false
        tls_ca_path: ""
        tls_cert_path: ""
        tls_key_path: ""
        tls_server_name: ""
        username: ""
        password: ""
    heartbeat_period: 5s
    heartbeat_timeout: 1m           # others take over; removed after twice this time
    instance_availability_zone: ""
    zone_awareness_enabled: false   # replicas of a stream are in different zones
  storage:
    prefix: ""                      # our folder in a shared bucket or directory
    filesystem:
      chunks_directory: ""          # flushed packs and their index; <path_prefix>/chunks
    # Used instead of the directory if a bucket is set.
    s3:
      bucketnames: ""               # one bucket
      endpoint: ""                  # host:port or URL; empty: AWS
      region: ""
      access_key_id: ""             # empty: boto3's default credential chain
      secret_access_key: ""
      session_token: ""
      s3forcepathstyle: false       # true for most servers that are not AWS
      insecure: false               # HTTP if the endpoint is not a URL
      put_checksum: crc32c          # upload checksum; or md5, none
      storage_class: ""             # empty: the default of the bucket
      sse:
        type: ""                    # SSE-S3 or SSE-KMS
        kms_key_id: ""
        kms_encryption_context: ""  # JSON
      http_config:
        dial_timeout: 5s
        response_header_timeout: 15s  # a request is retried after this much silence
        max_connections: 64
        insecure_skip_verify: false
        ca_file: ""
      backoff_config:
        min_period: 100ms
        max_period: 3s
        max_retries: 5
    # Or one of these; see docs/operate/storage.md.
    azure:
      container_name: ""
      environment: AzureGlobal
      account_name: ""
      account_key: ""
      connection_string: ""
      endpoint_suffix: ""
      active_directory_endpoint: ""
      use_managed_identity: false
      user_assigned_id: ""
      use_federated_token: false
      use_service_principal: false
      client_id: ""
      client_secret: ""
      tenant_id: ""
      request_timeout: 30s
      max_retries: 5
      min_retry_delay: 100ms
      max_retry_delay: 3s
    gcs:
      bucket_name: ""
      service_account: ""
      endpoint: ""
      request_timeout: 30s
      max_retries: 5

distributor:
  max_recv_msg_size: 100MB          # a push body as received
  max_decompressed_size: 256MB      # and after decompression
  max_inflight_size: 512MB          # all pushes in flight; beyond this, 503
  max_group_wait: 200ms             # how long a small push may wait for the ones before it
  otlp_config:
    default_resource_attributes_as_index_labels:
      [service.name, service.namespace, service.instance.id, deployment.environment,
       deployment.environment.name, cloud.region, cloud.availability_zone, k8s.cluster.name,
       k8s.namespace.name, k8s.pod.name, k8s.container.name, container.name,
       k8s.replicaset.name, k8s.deployment.name, k8s.statefulset.name, k8s.daemonset.name,
       k8s.cronjob.name, k8s.job.name]

otlp:                               # OpenTelemetry logs; HTTP is always on
  grpc_listen_address: ""           # empty: where HTTP is served
  grpc_listen_port: 4317            # 0: not over gRPC
  grpc_server_max_recv_msg_size: 16MB

syslog:
  listen_address: ""                # empty: where HTTP is served
  tcp_listen_port: 0                # 0: off
  udp_listen_port: 0
  tls_config:
    cert_file: ""
    key_file: ""
    client_auth_type: NoClientCert
    client_ca_file: ""
  tenant: ""                        # required with auth_enabled
  labels: {}
  timezone: Local                   # of times that name no zone
  use_incoming_timestamp: true
  max_connections: 500
  max_message_size: 64KB
  max_streams: 2000

ingester:
  head_size: 32MB                   # size of lines in memory before they become a block file
  head_max_age: 5m
  block_size: 4MB                   # size of lines in one block of a block file
  block_dir: ""                     # <path_prefix>/blocks
  pack_target_size: 256MB           # a tenant is flushed at this much unflushed data
  hot_tier_size: 2GB                # flushed block files retained for fast reads
  flush_check_period: 10s
  flush_on_shutdown: false          # the WAL keeps what is not flushed
  chunk_idle_period: 30m            # an idle tenant is flushed after this
  max_chunk_age: 2h                 # and any tenant whose oldest entry has this age
  chunk_retain_period: 0s           # minimum retention of flushed block files
  handover_max_size: 0B             # largest chunk that a leaving ingester hands over
  unordered_writes_window: 1h       # how far behind its stream an entry may be; 0: any;
                                    # half of max_chunk_age if it is not set
  memory_ceiling: 0B                # limit for lines in memory; 0: a quarter of the memory
  disk_ceiling_ratio: 0.95          # pushes are refused beyond this disk usage
  stateful_set:                     # in Kubernetes: flush and leave if scaled away
    name: ""
    credentials_dir: /var/run/secrets/kubernetes.io/serviceaccount
  wal:
    dir: ""                         # <path_prefix>/wal
    # always: an acknowledged push is on disk, with fsync: nothing can be lost.
    # interval: a crash of the machine can lose the last sync_interval.
    # never: it can lose whatever the system had not written yet.
    # A crash of the process alone loses nothing, whichever is chosen.
    sync: always
    sync_interval: 100ms

ingester_client:
  remote_timeout: 5s                # the deadline of a call to an ingester
  max_inflight_size: 128MB          # unacknowledged bytes sent to one ingester
  grpc_client_config:
    max_recv_msg_size: 256MB
    tls_enabled: false
    tls_ca_path: ""
    tls_cert_path: ""
    tls_key_path: ""
    tls_server_name: ""

querier:
  max_concurrent: 4                 # running queries; if unset, at least 2 per worker
  worker_threads: 0                 # threads that read and evaluate; 0: one per core
  memory_ceiling: 0B                # for running queries; 0: half of the memory
  tail_max_duration: 1h             # a tail is closed after this; clients reconnect
  multi_tenant_queries_enabled: false   # X-Scope-OrgID: a|b queries several tenants

compactor:
  compaction_interval: 10m          # how often to look for work; 0: on request
  compaction_delay: 1h              # a day is merged this long after its end
  retention_delete_delay: 2h        # replaced packs stay this long for running queries
  retention_enabled: true           # lines expire as limits_config says, and can be deleted
  delete_request_cancel_period: 1d  # how long a delete request can be cancelled
  delete_max_interval: 1d           # the longest max_interval of a delete request

storage:
  disk_share_max: 0.0               # 0.8: beyond 80 % of the disk, oldest days are deleted
  objects_expire_after: 0s          # the age at which a lifecycle rule deletes objects

ruler:                              # see docs/query/rules.md
  alertmanager_url: ""              # http://localhost:9093; comma-separated
  enable_alertmanager_discovery: false
  alertmanager_refresh_interval: 1m
  alert_relabel_configs: []
  notification_queue_capacity: 10000
  notification_timeout: 10s
  alertmanager_client:
    tls_ca_path: ""
    tls_cert_path: ""
    tls_key_path: ""
    tls_server_name: ""
    tls_insecure_skip_verify: false
    basic_auth_username: ""
    basic_auth_password: ""
    type: Bearer
    credentials: ""
    credentials_file: ""
  external_url: ""                  # of the Grafana that alerts link to
  datasource_uid: ""
  webhooks: {}                      # by name, such as chat: {url: …, format: slack}
  ui_url: ""                        # of the web UI that their messages link to
  external_labels: {}
  evaluation_interval: 1m           # of groups that have none
  poll_interval: 1m                 # how often to look for changed groups
  for_outage_tolerance: 1h
  for_grace_period: 10m
  resend_delay: 1m
  enable_api: true
  enabled_tenants: ""               # empty: all
  disabled_tenants: ""
  wal:
    dir: ""                         # <path_prefix>/ruler-wal
    max_age: 4h                     # older unsent samples are dropped
  remote_write:
    enabled: false
    add_org_id_header: true
    clients: {}                     # main: {url: "http://localhost:9090/api/v1/write"}

ruler_storage:
  local:
    directory: ""                   # rules in files, besides those set through the API

frontend:
  max_outstanding_per_tenant: 2048  # queries of one tenant that may wait
  compress_responses: true
  log_queries_longer_than: 5s       # 0: none; negative: all

# Patterns for Grafana's Logs Drilldown. They cost nothing until they are queried.
pattern_ingester:
  enabled: true

# Imports the log files that appear in buckets: docs/send/feeder.md.
feeder:
  sources: []                       # [{bucket: logs, prefix: apps/}]
  list_interval: 10m                # 0s: events only
  concurrency: 2
  s3:                               # if nothing is set here, common.storage.s3
    endpoint: ""
    region: ""
    access_key_id: ""
    secret_access_key: ""
    session_token: ""
    s3forcepathstyle: false
    insecure: false
  azure:                            # if nothing is set here, common.storage.azure
    environment: AzureGlobal
    account_name: ""
    account_key: ""
    connection_string: ""
    endpoint_suffix: ""
    active_directory_endpoint: ""
    use_managed_identity: false
    user_assigned_id: ""
    use_federated_token: false
    use_service_principal: false
    client_id: ""
    client_secret: ""
    tenant_id: ""
    request_timeout: 30s
    max_retries: 5
    min_retry_delay: 100ms
    max_retry_delay: 3s
  gcs:                              # if nothing is set here, common.storage.gcs
    service_account: ""
    endpoint: ""
    request_timeout: 30s
    max_retries: 5
  sqs:
    queue_url: ""
    visibility_timeout: 1m

operational_config:
  limited_log_push_errors: true     # log refused pushes, at a limited rate

# The web UI, at /.
ui:
  enabled: true

# Caches for objects read from a bucket. Local files are not cached.
chunk_store_config:
  chunk_cache_config:
    memcached_client:
      host: ""                      # a name that resolves to all servers
      service: memcached            # their port: a number or a name
      addresses: ""                 # or host:port,host:port; dns+host:port for all addresses
      timeout: 100ms                # the longest that a query waits for memcached
      max_idle_conns: 16
      update_interval: 1m           # names are looked up again after this
      max_item_size: 1MB            # larger values are not stored
    redis:                          # Redis or Valkey, instead of memcached
      endpoint: ""
      master_name: ""
      timeout: 500ms
      expiration: 1h
      db: 0
      pool_size: 16
      username: ""
      password: ""
      tls_enabled: false
      tls_insecure_skip_verify: false
      route_randomly: false
    embedded_cache:
      enabled: false                # in the memory of this process, before memcached
      max_size_mb: 100

# The limits of every tenant, unless its overrides change them.
# `/config?mode=defaults` returns the full list with defaults.
limits_config:
  ingestion_rate_mb: 4
  ingestion_burst_size_mb: 6
  max_line_size: 256KB
  reject_old_samples: true
  reject_old_samples_max_age: 1w
  max_query_series: 500
  max_entries_limit_per_query: 5000

# The logs as an Iceberg table, in ClickHouse, and over Arrow Flight; see docs/query/sql.md.
lake:
  enabled: false
  clickhouse: []
  flight_listen_port: 0

# Per-tenant limits, read again while running; see overrides.yaml.
runtime_config:
  file: ""                          # several are separated by commas
  period: 10s
