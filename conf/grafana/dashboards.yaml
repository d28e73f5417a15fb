# Makes Grafana load the board that conf/compose.yaml mounts.
apiVersion: 1
providers:
  - name: Kvorum
    type: file
    allowUiUpdates: true
    options:
      path: /etc/grafana/boards
