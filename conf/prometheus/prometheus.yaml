# Scrapes the nodes of conf/compose.yaml. Elsewhere, list each node's HTTP port, in one job per cluster.
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files:
  - alerts.yaml

scrape_configs:
  - job_name: kvorum
    static_configs:
      - targets: ["kvorum-1:7379", "kvorum-2:7379", "kvorum-3:7379"]
