# Many tenants on one machine, reachable over the network, with data on the local disk.
auth_enabled: true

server:
  http_listen_address: 0.0.0.0

common:
  path_prefix: ${LOKI_PY_DATA:/var/lib/loki-py}

runtime_config:
  file: config/overrides.yaml
