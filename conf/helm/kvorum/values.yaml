# The chart's values, with their defaults. docs/operate/deployment.md shows how to install, grow and shrink a cluster.

image:
  # Build the Dockerfile, push the image to your registry, and name it here.
  repository: kvorum
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# Number of nodes: 1, or 3 to 256. Before you lower it, remove the last pods' nodes with `kvorum cluster remove-node`.
size: 3

# plain    any Redis client can use the Service, and one node leads all writes unless spread is set
# cluster  cluster clients spread their writes over all nodes; they must run inside Kubernetes
mode: plain

# With true, the nodes are a cache that may evict any key, within memory.limit; see docs/use/caching.md. It is fixed when
# the cluster is founded.
cache: false

# The key prefixes of a cache that outgrows one node, such as ["cache:"]. Only those keys are spread over all nodes.
# Needs plain mode, and is fixed at the installation. A standby takes its source's prefixes.
spread: []

# Set one of the two. There is no default password.
auth:
  password: ""
  # A Secret with the key `password`.
  existingSecret: ""

# Fixed at the installation.
storage:
  # disk, or memory for a cache whose keys live only while a majority of their replicas runs. Both need a volume.
  # Default: disk, or memory with cache.
  type: ""
  size: 10Gi
  # Default: the default StorageClass.
  className: ""

# How far back `kvorum backup --until` can go, such as 6h. It needs disk storage, and room for the writes of that time.
# To end a history and delete it, set 0s.
history: ""

memory:
  # Each pod's request and limit. A node holds as much data as fits within it.
  limit: 2Gi
  # An optional lower limit for the data alone, such as 1gb or 50%. Empty keeps the cluster's setting, and 0 removes it.
  maxmemory: ""
  # With noeviction a full node refuses writes. Default: noeviction, or allkeys-weighted with cache.
  policy: ""
  # The cache beside sessions, locks or queues, such as ["cache:"] or ["db=1"]; see docs/use/caching.md. Only those keys
  # are evicted, and policy must be noeviction. Empty keeps the cluster's list, and ["none"] removes it.
  evictOnly: []
  # Which keys of that cache are evicted first. Empty keeps the cluster's setting, which is allkeys-weighted at first.
  evictOnlyPolicy: ""

# Keeps the least used strings on disk; see docs/operate/spilling.md.
spill:
  # Most space for them, such as 40gb: a little over twice the data that does not fit in memory. Empty turns it off.
  max: ""
  # The source of their volume, such as {emptyDir: {}} for the machine's own disk. Default: the data volume.
  volume: {}

# Each pod's request. There is no limit, because throttling causes elections.
cpu: 500m

tls:
  enabled: false
  # A Secret with tls.crt, tls.key and ca.crt. The certificate must be for servers and clients, and name the hosts NAME
  # and *.NAME-nodes.NAMESPACE.svc, where NAME is the Service. In a pair, it must name the hosts of standbyAddress too.
  # With proxy.enabled, it must also name NAME-proxy.
  existingSecret: ""

# Certificate authorities for rediss:// sources, in place of the image's public ones. With tls.enabled, the nodes' link
# to a source that they follow trusts the ca.crt of tls.existingSecret instead.
sourceAuthorities:
  # A ConfigMap, and its key that holds the certificates in PEM format.
  existingConfigMap: ""
  key: ca.crt

# Founds the cluster as a standby of another; see docs/operate/standby.md.
standbyOf:
  # A Secret whose key `url` holds the source's address and login.
  existingSecret: ""

# Where the other cluster of a pair reaches this one, such as ["east.example.com:6379"]. After a promotion of this
# cluster, the old source follows it there. Default: the pods' names, which resolve only in this Kubernetes.
standbyAddress: []

# The Service NAME-pair, which opens the client port, and no other, to the other cluster of a pair.
pairService:
  enabled: false
  # LoadBalancer, NodePort, or ClusterIP for a mesh that exports Services.
  type: LoadBalancer
  # The networks that may connect, such as ["10.1.0.0/16"]. Required for a LoadBalancer, and refused otherwise.
  sourceRanges: []
  # The port on each machine, which sourceRanges does not guard. With 0, Kubernetes chooses the port for the type
  # NodePort, and opens none for a LoadBalancer. Set it if your cloud's load balancer forwards to node ports.
  nodePort: 0
  # Such as those that ask your cloud for an internal load balancer, a fixed address or a DNS name.
  annotations: {}

zones:
  # Spreads the pods evenly over at least three zones, and tells each node its zone. More than three nodes need
  # Kubernetes 1.35, which is the first to label pods with their zone.
  enabled: false

sentinel:
  # Answers Sentinel clients too. Needs plain mode.
  enabled: false
  port: 26379
  masterName: mymaster
  # Whether this port asks for the password too. It tells only addresses.
  auth: false

# A proxy on each machine, behind the Service NAME-proxy, which leads a pod to the proxy of its own machine.
proxy:
  enabled: false
  # Where the applications run. A pod on a machine without a proxy cannot use the Service. Select at most 60 machines,
  # because a cluster takes 64 proxies, and an update starts a machine's new proxy before it stops the old one.
  nodeSelector: {}
  tolerations: []
  # Each proxy's request.
  cpu: 100m
  memoryLimit: 512Mi
  # Flags of `kvorum proxy`, such as {maxclients: 20000}. The proxies do not get the nodes' settings.
  settings: {}
  podAnnotations: {}

monitoring:
  # A PodMonitor for the Prometheus Operator. It selects the nodes and the proxies.
  enabled: false
  # A PrometheusRule. Its alerts cover every Kvorum cluster that Prometheus scrapes, so one release needs it.
  alerts: false
  # Alerts to leave out, such as KvorumNoBackup for a cache.
  disabledAlerts: []
  # A ConfigMap with the Grafana board, labelled grafana_dashboard.
  dashboard: false
  # The labels by which your Prometheus selects monitors and rules.
  labels: {}

backup:
  # A CronJob that writes to a volume of its own. `helm uninstall` leaves that volume.
  enabled: false
  # In UTC.
  schedule: "0 3 * * *"
  # Number of backups to keep. The volume needs room for one more.
  keep: 7
  # Includes the ACL users, with their password hashes, and the cluster-wide settings.
  withSettings: false
  # A job that has not succeeded by then ends, so that the next one can start.
  deadlineSeconds: 10800
  # An ACL user in place of the default user, and a Secret with that user's `password`.
  user: ""
  existingSecret: ""
  # Choose storage that survives the loss of the nodes' disks and of a zone.
  size: 20Gi
  className: ""
  # A PersistentVolumeClaim to use instead.
  existingClaim: ""
  # Also copies each backup to object storage with rclone; see docs/operate/backup.md.
  upload:
    # Such as store:bucket/production. `keep` applies there too, and the volume needs room for two more backups.
    remote: ""
    # A Secret whose keys are rclone's variables, such as RCLONE_CONFIG_STORE_TYPE.
    existingSecret: ""

# Further settings of conf/kvorum.toml, such as {maxclients: 20000, log-format: json}. They are passed as flags.
settings: {}

# The user and group id of all pods, and the group that owns their volumes.
# auto      10001, but assigned on OpenShift
# assigned  the chart sets no id, and the platform must set runAsUser and fsGroup
# A number is taken as it is.
userId: auto

# Two pods on one machine would take a quorum down with it. Turn this off only to try Kvorum on a single machine.
onePodPerMachine: true
# These two place the nodes and the backups. The proxies have their own.
nodeSelector: {}
tolerations: []
# For all pods.
priorityClassName: ""
# For the nodes' pods.
podAnnotations: {}
