# For scrape_configs in prometheus.yml: every server reports about itself, and the one
# whose controller is elected about the cluster, too.
- job_name: atoll
  # Beyond loopback the API speaks TLS; its CA is what "atoll user certificate"
  # writes as ca-cert.pem. On loopback leave these two out.
  scheme: https
  tls_config:
    ca_file: /etc/prometheus/atoll-ca-cert.pem
  # The metrics that name media need a viewer: "atoll user add prometheus --viewer".
  # On loopback it is enough that Prometheus's account is in the server's group.
  basic_auth:
    username: prometheus
    password_file: /etc/prometheus/atoll-password
  static_configs:
    - targets: ["storage1:7400", "storage2:7400", "storage3:7400"]
