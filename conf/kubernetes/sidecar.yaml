# An application with `kvorum proxy` in its pod, in front of the cluster of kustomization.yaml. See docs/use/proxy.md.
# Name your application's image below, and add this file to the resources in kustomization.yaml. Needs Kubernetes 1.29.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: application
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: application
  template:
    metadata:
      labels:
        app.kubernetes.io/name: application
    spec:
      enableServiceLinks: false
      # With the containers' own settings, this meets the `restricted` level. Your image must name its user by number.
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: kvorum-proxy
          image: kvorum
          # This makes it a sidecar, which starts before the application and stops after it.
          restartPolicy: Always
          args: [proxy]
          env:
            - name: KVORUM_JOIN
              value: kvorum-0.kvorum-nodes:6379,kvorum-1.kvorum-nodes:6379,kvorum-2.kvorum-nodes:6379
            # Only this pod can connect.
            - name: KVORUM_BIND
              value: 127.0.0.1
            - name: KVORUM_REQUIREPASS_FILE
              value: /run/secrets/kvorum/password
            - name: KVORUM_THREADS
              value: "1"
          # There is no liveness probe, because a proxy finds its cluster again by itself.
          startupProbe:
            exec: {command: [kvorum, health]}
            periodSeconds: 1
            timeoutSeconds: 4
            failureThreshold: 300
          resources:
            requests: {cpu: 100m, memory: 32Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: password, mountPath: /run/secrets/kvorum, readOnly: true}
      containers:
        - name: application
          image: application
          env:
            - name: REDIS_PASSWORD
              valueFrom: {secretKeyRef: {name: kvorum, key: password}}
            - name: REDIS_URL
              value: redis://:$(REDIS_PASSWORD)@127.0.0.1:6379
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
      volumes:
        - name: password
          secret: {secretName: kvorum}
