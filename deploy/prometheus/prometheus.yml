# Prometheus for a cluster of three brokers: prometheus --config.file=prometheus.yml
#
# The alerting rules expect the job "tidelog". With http.password set, add basic_auth; with http.tls,
# scheme: https (docs/guides/tls.md#the-http-port).

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: tidelog
    static_configs:
      # http.listener of each broker; these are the defaults of `tidelog dev`.
      - targets: [127.0.0.1:9292, 127.0.0.1:9293, 127.0.0.1:9294]
