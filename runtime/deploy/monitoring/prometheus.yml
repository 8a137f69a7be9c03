# A whole configuration of Prometheus. List every gateway: one of them describes the cluster, and the next takes over when it is down.
rule_files: [alerts.yml]

scrape_configs:
  - job_name: nbos
    scrape_interval: 5s
    # `nbos token add prometheus --role metrics` prints the token.
    authorization: { credentials_file: nbos-token }
    static_configs:
      - targets: ["127.0.0.1:8888"]
