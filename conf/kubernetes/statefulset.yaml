apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kvorum
spec:
  replicas: 3
  serviceName: kvorum-nodes
  # By default the second pod would wait for the first, which cannot become ready alone.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: kvorum
  template:
    metadata:
      labels:
        app.kubernetes.io/name: kvorum
    spec:
      # The variables for a Service named kvorum, such as KVORUM_PORT, would look like settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      # Time for the preStop hook and the node's shutdown-timeout, with a margin.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        # Remove these three ids where the platform assigns them, as OpenShift does.
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # Two pods on one machine would take a quorum down with it. Remove this only to try Kvorum on a single machine.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: kvorum
      containers:
        - name: kvorum
          image: kvorum
          args: [server]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: DOMAIN
              value: kvorum-nodes.$(POD_NAMESPACE).svc
            - name: KVORUM_ANNOUNCE_HOST
              value: $(POD_NAME).$(DOMAIN)
            # Keep this list when you scale up: further pods join through these three.
            - name: KVORUM_INITIAL_CLUSTER
              value: kvorum-0.$(DOMAIN):6379,kvorum-1.$(DOMAIN):6379,kvorum-2.$(DOMAIN):6379
            # Any Redis client can use the Service. With "yes", cluster clients spread their writes over all nodes.
            - name: KVORUM_CLUSTER_ENABLED
              value: "no"
            - name: KVORUM_REQUIREPASS_FILE
              value: /run/secrets/kvorum/password
            # A directory of the node's own; the top of the volume belongs to root.
            - name: KVORUM_DATA_DIR
              value: /data/node
          ports:
            - {name: client, containerPort: 6379}
            - {name: peer, containerPort: 16379}
            - {name: http, containerPort: 7379}
          # /healthz answers while the node loads its data or waits for the others, so no startup probe is needed.
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # This probe paces rolling updates: it first passes once the cluster can spare another pod.
          # /readyz would take every pod out of the Service when one group has no leader.
          readinessProbe:
            httpGet: {path: /readyz/node, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            # Keeps serving until the Service has stopped sending new connections here.
            preStop:
              exec: {command: [sleep, "5"]}
          resources:
            requests: {cpu: 500m, memory: 2Gi}
            # The node holds as much data as fits within this limit.
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: password, mountPath: /run/secrets/kvorum, readOnly: true}
      volumes:
        - name: password
          secret: {secretName: kvorum}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
