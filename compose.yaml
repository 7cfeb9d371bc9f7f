# The cluster of docs/operate/cluster-setup.md in containers, with SeaweedFS and Grafana:
#
#   docker compose up --build
#
# The store is then at http://localhost:3100, and Grafana at http://localhost:3000.
# It is for trying out: the tokens below are public, and there is one etcd and no TLS.
#
#   token               tenants  scopes
#   lpy_demo_team_a     team-a   read, write
#   lpy_demo_team_b     team-b   read, write
#   lpy_demo_operator   all      read, write, admin
#
# docs/reference/tested-recipes.md says how the tests run this file.
name: loki-py

x-environment: &environment
  ADDRESS: 0.0.0.0  # a member then advertises the address of its container
  S3_ENDPOINT: http://seaweedfs:8333
  S3_REGION: us-east-1
  S3_BUCKET: logs
  S3_ACCESS_KEY: loki-py-demo
  S3_SECRET_KEY: loki-py-demo-secret

x-member: &member
  build: .
  command:
    - serve
    - --config=/etc/loki-py/loki-py.yaml
    - --config.expand-env
    - --data-dir=/var/loki-py
    - --set=common.ring.kvstore.etcd.endpoints=[etcd:2379]
    - --set=chunk_store_config.chunk_cache_config.memcached_client.addresses=memcached:11211
  configs:
    - {source: loki-py, target: /etc/loki-py/loki-py.yaml}
    - {source: overrides, target: /etc/loki-py/overrides.yaml}
    - {source: tokens, target: /etc/loki-py/tokens.yaml}
  depends_on:
    etcd: {condition: service_started}
    memcached: {condition: service_started}
    seaweedfs: {condition: service_healthy}
  restart: unless-stopped
  stop_grace_period: 60s

services:
  logs-1:
    <<: *member
    environment: {<<: *environment, NAME: logs-1}
    volumes: ["logs-1:/var/loki-py"]
  logs-2:
    <<: *member
    environment: {<<: *environment, NAME: logs-2}
    volumes: ["logs-2:/var/loki-py"]
  logs-3:
    <<: *member
    environment: {<<: *environment, NAME: logs-3}
    volumes: ["logs-3:/var/loki-py"]

  etcd:
    build:
      dockerfile_inline: |
        FROM debian:bookworm-slim
        RUN apt-get update && apt-get install --yes --no-install-recommends etcd-server
    command:
      - etcd
      - --data-dir=/data
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://etcd:2379
      - --auto-compaction-retention=10m
    volumes: ["etcd:/data"]
    restart: unless-stopped

  seaweedfs:
    image: chrislusf/seaweedfs:4.18
    command:
      - server
      - -dir=/data
      - -ip=127.0.0.1  # only S3 checks keys, so the other parts stay in the container
      - -s3
      - -s3.ip.bind=0.0.0.0
      - -s3.port=8333
      - -s3.port.iceberg=0
      - -master.telemetry=false
      - -master.volumeSizeLimitMB=64
      - -volume.max=0  # as many volumes as fit on the disk
    environment:
      AWS_ACCESS_KEY_ID: loki-py-demo
      AWS_SECRET_ACCESS_KEY: loki-py-demo-secret
    healthcheck:
      # Create the bucket if it is missing; members do not start without it.
      test: >-
        bucket() { curl --fail --silent --aws-sigv4 aws:amz:us-east-1:s3
        --user "$$AWS_ACCESS_KEY_ID:$$AWS_SECRET_ACCESS_KEY" "$$@" http://127.0.0.1:8333/logs; };
        bucket --head || bucket --request PUT
      interval: 5s
      start_period: 2m
    volumes: ["seaweedfs:/data"]
    restart: unless-stopped
    stop_grace_period: 60s  # it needs over 20 s

  memcached:
    image: memcached:1.6.41-alpine
    command: [memcached, --memory-limit=256]
    restart: unless-stopped

  balancer:
    image: nginx:1.30.4-alpine
    # nginx does not read resolv.conf, and each engine has another address for its DNS.
    command:
      - sh
      - -ec
      - |
        awk '$$1 == "nameserver" { print "resolver", ($$2 ~ /:/ ? "[" $$2 "]" : $$2), "valid=5s;"; exit }' \
          /etc/resolv.conf > /etc/nginx/conf.d/00-resolver.conf
        exec nginx -g 'daemon off;'
    configs:
      - {source: nginx, target: /etc/nginx/conf.d/default.conf}
    ports: ["127.0.0.1:3100:3100"]
    depends_on: [logs-1, logs-2, logs-3]
    restart: unless-stopped

  grafana:
    image: grafana/grafana:13.3.1
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Editor
    configs:
      - {source: grafana, target: /etc/grafana/provisioning/datasources/loki-py.yaml}
    ports: ["127.0.0.1:3000:3000"]
    restart: unless-stopped

volumes: {logs-1: {}, logs-2: {}, logs-3: {}, etcd: {}, seaweedfs: {}}

configs:
  loki-py: {file: deploy/loki-py.yaml}
  overrides: {file: deploy/overrides.yaml}
  tokens:
    content: |
      - name: team-a
        sha256: "7cac256ef11d4d2f4091be331d13fbbb900ca1137f871f932184bc42a80292e3"
        tenants: [team-a]
        scopes: [read, write]
      - name: team-b
        sha256: "71d4fd64915580904e41262419eb3929b6b2e76f07d9e13e32b7ce77b1656cf7"
        tenants: [team-b]
        scopes: [read, write]
      - name: operator
        sha256: "e7ac0a39098126cef107973dcd8f64d0a5f49c75ee44e3fff07226b640ed49ba"
        tenants: ["*"]
        scopes: [read, write, admin]
  nginx:
    content: |
      upstream loki_py {
          zone loki_py 64k;
          server logs-1:3100 resolve;
          server logs-2:3100 resolve;
          server logs-3:3100 resolve;
          # Pushes go on when failed queries have made nginx skip all of the above.
          server logs-1:3100 resolve backup max_fails=0;
          server logs-2:3100 resolve backup max_fails=0;
          server logs-3:3100 resolve backup max_fails=0;
          keepalive 64;
      }
      map $$http_upgrade $$loki_py_connection {
          default upgrade;
          "" "";
      }
      server {
          listen 3100;
          client_max_body_size 100m;
          large_client_header_buffers 4 32k;
          proxy_buffer_size 16k;
          proxy_buffers 4 16k;
          location ~ ^/(ingester/|flush|metrics|log_level) { return 404; }
          location / {
              proxy_pass http://loki_py;
              proxy_http_version 1.1;
              proxy_set_header Host $$http_host;
              proxy_set_header X-Forwarded-For $$remote_addr;
              proxy_set_header Upgrade $$http_upgrade;
              proxy_set_header Connection $$loki_py_connection;
              proxy_connect_timeout 2s;
              proxy_read_timeout 5m;
              proxy_next_upstream error timeout http_503 non_idempotent;
              proxy_next_upstream_tries 3;
              location ~ ^/(loki/api/v1/push|api/prom/push|otlp/v1/logs|v1/logs)$$ {
                  proxy_pass http://loki_py;
                  proxy_send_timeout 15s;
                  proxy_read_timeout 15s;
              }
          }
      }
  grafana:
    content: |
      apiVersion: 1
      datasources:
        - name: team-a
          type: loki
          access: proxy
          url: http://balancer:3100
          basicAuth: true
          basicAuthUser: grafana
          secureJsonData: {basicAuthPassword: lpy_demo_team_a}
        - name: team-b
          type: loki
          access: proxy
          url: http://balancer:3100
          basicAuth: true
          basicAuthUser: grafana
          secureJsonData: {basicAuthPassword: lpy_demo_team_b}
