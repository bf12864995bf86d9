# Prometheus for an Odyssey cluster, with the addresses of the lab. See docs/monitoring.md.
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files: [alerts.yml]

alerting:
  alertmanagers:
    - static_configs: [{targets: ["127.0.0.1:9093"]}]

scrape_configs:
  - job_name: odyssey
    scheme: https
    tls_config:
      # odysseyctl ca issue monitor prometheus --out pki/prometheus
      cert_file: pki/prometheus/cert.pem
      key_file: pki/prometheus/key.pem
      # Odyssey's certificates name no host, and Prometheus cannot check the CA alone.
      insecure_skip_verify: true
    static_configs:
      - {targets: ["192.0.2.1:9463"], labels: {daemon: odysseyd}}
      - {targets: ["192.0.2.1:9464"], labels: {daemon: controller}}
      - {targets: ["192.0.2.11:9465", "192.0.2.12:9465", "192.0.2.13:9465"], labels: {daemon: agent}}
      # - {targets: ["192.0.2.1:9466"], labels: {daemon: netconf}}
