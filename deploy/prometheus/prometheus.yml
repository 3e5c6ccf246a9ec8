global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: hypercache
    authorization:
      credentials_file: /run/secrets/password
    # With TLS, add these two lines, and use https-port in the targets.
    # scheme: https
    # tls_config: {ca_file: ca.crt}
    static_configs:
      - targets: ["node-1:8080", "node-2:8080", "node-3:8080"]
