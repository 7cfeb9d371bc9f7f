# For /etc/grafana/provisioning/datasources/ of a Grafana beside this store.
apiVersion: 1

datasources:
  - name: loki_py
    uid: loki-py
    type: loki
    access: proxy
    url: http://localhost:3100
    # With security on, the token is the password; the user name is ignored.
    # basicAuth: true
    # basicAuthUser: grafana
    jsonData:
      maxLines: 1000
      timeout: 60
      # With tenancy on, the tenant; a token for one tenant needs no header.
      # httpHeaderName1: X-Scope-OrgID
    # secureJsonData:
    #   basicAuthPassword: $LOKI_PY_TOKEN
    #   httpHeaderValue1: team-a
