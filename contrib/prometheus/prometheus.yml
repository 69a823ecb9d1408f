# A Prometheus configuration for a TallyFS cluster; see doc/MONITORING.md. Copy
# it and alerts.yml to /etc/prometheus/, or merge them into your configuration.
#
# Each node needs this setting in tally.yaml:
#   listen: {metrics: "0.0.0.0:9464"}
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # Use one job per cluster. The alerts and the dashboard select the jobs whose
  # name begins with "tally".
  - job_name: tally
    static_configs:
      - targets: ["db1:9464", "db2:9464", "db3:9464"]

    # To scrape listen.private or listen.public instead, use the output of
    # `tally key create --role readonly prometheus`:
    # scheme: https
    # authorization: {credentials_file: /etc/prometheus/tally.key}
