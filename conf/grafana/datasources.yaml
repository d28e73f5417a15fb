# Points Grafana at the Prometheus of conf/compose.yaml.
apiVersion: 1
datasources:
  - name: Prometheus
    type: prometheus
    access: proxy
    url: http://prometheus:9090
    isDefault: true
    jsonData:
      # Prometheus's scrape interval.
      timeInterval: 5s
