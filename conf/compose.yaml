# Three Kvorum nodes with Prometheus and Grafana, on one machine. See docs/operate/deployment.md.
#
#   export KVORUM_REQUIREPASS="$(openssl rand -hex 24)"
#   docker compose -f conf/compose.yaml up --detach --wait
#   REDISCLI_AUTH="$KVORUM_REQUIREPASS" redis-cli -p 7001 set hello world
name: kvorum

x-node: &node
  build: ..
  restart: unless-stopped
  # Longer than the node's shutdown-timeout, so that it can hand its groups over.
  stop_grace_period: 15s
  read_only: true
  # A node holds as much data as fits within this limit.
  mem_limit: 1g
  environment:
    KVORUM_REQUIREPASS: ${KVORUM_REQUIREPASS:?choose a password for the cluster}
    KVORUM_INITIAL_CLUSTER: kvorum-1:6379,kvorum-2:6379,kvorum-3:6379
    # Nodes forward commands to the leader. A redirection would name a container, which the host cannot resolve.
    KVORUM_CLUSTER_ENABLED: "no"
    # With auto, the nodes are a cache that may evict any key, within mem_limit.
    KVORUM_CACHE: ${KVORUM_CACHE:-}
    # The cache's keys, such as cache: or db=1. Only those are evicted. Without it, a full node refuses writes.
    KVORUM_EVICT_ONLY: ${KVORUM_EVICT_ONLY:-}
    # For a pair with a cluster on another machine, which also needs PUBLISH_KVORUM_ON. Empty values count as unset.
    KVORUM_STANDBY_OF: ${KVORUM_STANDBY_OF:-}
    KVORUM_STANDBY_ADDRESS: ${KVORUM_STANDBY_ADDRESS:-}

services:
  kvorum-1:
    <<: *node
    command: [server, --announce-host, kvorum-1]
    ports: ["${PUBLISH_KVORUM_ON:-127.0.0.1}:7001:6379", "127.0.0.1:8001:7379"]
    volumes: ["kvorum-1:/data"]

  kvorum-2:
    <<: *node
    command: [server, --announce-host, kvorum-2]
    ports: ["${PUBLISH_KVORUM_ON:-127.0.0.1}:7002:6379", "127.0.0.1:8002:7379"]
    volumes: ["kvorum-2:/data"]

  kvorum-3:
    <<: *node
    command: [server, --announce-host, kvorum-3]
    ports: ["${PUBLISH_KVORUM_ON:-127.0.0.1}:7003:6379", "127.0.0.1:8003:7379"]
    volumes: ["kvorum-3:/data"]

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    command: [--config.file=/etc/prometheus/prometheus.yaml, --storage.tsdb.path=/prometheus]
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus:/etc/prometheus:ro
      - prometheus:/prometheus

  grafana:
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    environment:
      # Anyone on this machine may look at the board. To edit it, sign in as "admin" with the cluster's password.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_SECURITY_ADMIN_PASSWORD: ${KVORUM_REQUIREPASS}
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/boards/kvorum.json
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
      GF_ANALYTICS_CHECK_FOR_PLUGIN_UPDATES: "false"
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./grafana/datasources.yaml:/etc/grafana/provisioning/datasources/kvorum.yaml:ro
      - ./grafana/dashboards.yaml:/etc/grafana/provisioning/dashboards/kvorum.yaml:ro
      - ./grafana/kvorum.json:/etc/grafana/boards/kvorum.json:ro
      - grafana:/var/lib/grafana

volumes:
  kvorum-1:
  kvorum-2:
  kvorum-3:
  prometheus:
  grafana:
