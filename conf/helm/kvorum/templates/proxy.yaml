{{- if (.Values.proxy).enabled }}
{{- $name := printf "%s-proxy" (include "kvorum.name" .) }}
{{- /* `helm upgrade --reuse-values` from an earlier release leaves the defaults out. */}}
{{- $proxy := .Values.proxy }}
{{- $settings := $proxy.settings | default dict }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "kvorum.labels" . | nindent 4 }}
spec:
  # A client never uses another machine's proxy, whose loss would leave the outcome of the client's writes unknown.
  internalTrafficPolicy: Local
  selector: {{- include "kvorum.proxyLabels" . | nindent 4 }}
  ports:
    - {name: client, port: 6379, targetPort: client}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  labels: {{- include "kvorum.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "kvorum.proxyLabels" . | nindent 6 }}
  # A machine's clients have no other proxy, so the new one must be ready before the old one stops.
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  template:
    metadata:
      labels: {{- include "kvorum.proxyLabels" . | nindent 8 }}
      {{- /* The Cluster Autoscaler would evict the proxy together with the applications, which need it while they stop. */}}
      {{- $defaults := dict "cluster-autoscaler.kubernetes.io/enable-ds-eviction" "false" }}
      annotations: {{ mergeOverwrite $defaults ($proxy.podAnnotations | default dict) | toJson }}
    spec:
      {{- include "kvorum.pod" . | nindent 6 }}
      {{- include "kvorum.placement" $proxy | indent 6 }}
      # Time for the preStop hook and the proxy's shutdown-timeout, with a margin.
      terminationGracePeriodSeconds: {{ add 20 (get $settings "shutdown-timeout" | default 10 | int) }}
      containers:
        - name: proxy
          {{- include "kvorum.container" . | nindent 10 }}
          args:
            - proxy
            {{- range $setting, $value := $settings }}
            - --{{ $setting }}
            - {{ include "kvorum.word" $value }}
            {{- end }}
          env:
            - {name: KVORUM_JOIN, value: {{ include "kvorum.founders" . | quote }}}
            - {name: KVORUM_REQUIREPASS_FILE, value: /run/secrets/kvorum/password}
            {{- if .Values.tls.enabled }}
            {{- include "kvorum.tlsVariables" . | nindent 12 }}
            {{- end }}
          ports:
            - {name: client, containerPort: 6379}
            - {name: http, containerPort: 7379}
          # There is no liveness probe, because a proxy finds its cluster again by itself.
          # /readyz would take the proxy out of the Service during an election.
          readinessProbe:
            httpGet: {path: /readyz/node, port: http, scheme: {{ ternary "HTTPS" "HTTP" .Values.tls.enabled }}}
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            # Keeps serving until the Service has stopped sending new connections here.
            preStop:
              exec: {command: [sleep, "5"]}
          resources:
            requests: {cpu: {{ $proxy.cpu | default "100m" | quote }}, memory: 32Mi}
            limits: {memory: {{ $proxy.memoryLimit | default "512Mi" }}}
          volumeMounts:
            - {name: password, mountPath: /run/secrets/kvorum, readOnly: true}
            {{- if .Values.tls.enabled }}
            - {name: tls, mountPath: /run/secrets/tls, readOnly: true}
            {{- end }}
      volumes:
        - name: password
          secret: {secretName: {{ include "kvorum.passwordSecret" . | quote }}}
        {{- if .Values.tls.enabled }}
        - name: tls
          secret: {secretName: {{ quote .Values.tls.existingSecret }}}
        {{- end }}
{{- end }}
