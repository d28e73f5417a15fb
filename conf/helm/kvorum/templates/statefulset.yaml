{{- $name := include "kvorum.name" . }}
{{- $authorities := include "kvorum.authoritiesVolume" . }}
{{- $domain := include "kvorum.domain" . }}
{{- $scheme := ternary "HTTPS" "HTTP" .Values.tls.enabled }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "kvorum.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.size }}
  serviceName: {{ $name }}-nodes
  # By default the second pod would wait for the first, which cannot become ready alone.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "kvorum.nodeLabels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "kvorum.nodeLabels" . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "kvorum.pod" . | nindent 6 }}
      {{- include "kvorum.placement" .Values | indent 6 }}
      # Time for the preStop hook and the node's shutdown-timeout, with a margin.
      terminationGracePeriodSeconds: {{ add 20 (get .Values.settings "shutdown-timeout" | default 10 | int) }}
      {{- if .Values.onePodPerMachine }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "kvorum.nodeLabels" . | nindent 18 }}
      {{- end }}
      {{- if .Values.zones.enabled }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          minDomains: 3
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {{- include "kvorum.nodeLabels" . | nindent 14 }}
      {{- end }}
      containers:
        - name: kvorum
          {{- include "kvorum.container" . | nindent 10 }}
          command:
            - sh
            - -c
            - |
              case $POD_NAME in
                *-[012]) export KVORUM_INITIAL_CLUSTER="$FOUNDERS" ;;
                *) export KVORUM_JOIN="$FOUNDERS" ;;
              esac
              exec kvorum "$@"
            - sh
          args:
            - server
            {{- with .Values.history }}
            - --history
            - {{ quote . }}
            {{- end }}
            {{- range $setting, $value := .Values.settings }}
            - --{{ $setting }}
            - {{ include "kvorum.word" $value }}
            {{- end }}
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: KVORUM_ANNOUNCE_HOST, value: "$(POD_NAME).{{ $domain }}"}
            - {name: FOUNDERS, value: {{ include "kvorum.founders" . | quote }}}
            - {name: KVORUM_CLUSTER_ENABLED, value: {{ include "kvorum.word" (eq .Values.mode "cluster") }}}
            {{- if eq .Values.mode "cluster" }}
            - {name: KVORUM_GROUPS, value: auto}
            {{- end }}
            {{- with .Values.spread }}
            - {name: KVORUM_SPREAD, value: {{ include "kvorum.word" (join "," .) }}}
            {{- end }}
            - {name: KVORUM_REQUIREPASS_FILE, value: /run/secrets/kvorum/password}
            {{- if $authorities }}
            - {name: SSL_CERT_FILE, value: /run/authorities/ca.crt}
            {{- end }}
            # A directory of the node's own; the top of the volume belongs to root.
            - {name: KVORUM_DATA_DIR, value: /data/node}
            {{- if .Values.cache }}
            - {name: KVORUM_CACHE, value: auto}
            {{- end }}
            - {name: KVORUM_STORAGE, value: {{ include "kvorum.storage" . }}}
            {{- if not (has .Values.memory.maxmemory (list "" nil)) }}
            - {name: KVORUM_MAXMEMORY, value: {{ include "kvorum.word" .Values.memory.maxmemory }}}
            {{- end }}
            {{- if or .Values.memory.policy (not .Values.cache) }}
            - {name: KVORUM_MAXMEMORY_POLICY, value: {{ .Values.memory.policy | default "noeviction" }}}
            {{- end }}
            {{- with .Values.memory.evictOnly }}
            - {name: KVORUM_EVICT_ONLY, value: {{ include "kvorum.word" (join "," .) }}}
            {{- end }}
            {{- with .Values.memory.evictOnlyPolicy }}
            - {name: KVORUM_EVICT_ONLY_POLICY, value: {{ . }}}
            {{- end }}
            {{- with (.Values.standbyOf).existingSecret }}
            - name: KVORUM_STANDBY_OF
              valueFrom: {secretKeyRef: {name: {{ quote . }}, key: url}}
            {{- end }}
            {{- with .Values.standbyAddress }}
            - {name: KVORUM_STANDBY_ADDRESS, value: {{ join "," . | quote }}}
            {{- end }}
            {{- with .Values.spill.max }}
            - {name: KVORUM_SPILL_MAX, value: {{ quote . }}}
            {{- end }}
            {{- if .Values.spill.volume }}
            - {name: KVORUM_SPILL_DIR, value: /spill}
            {{- end }}
            {{- if .Values.zones.enabled }}
            - name: KVORUM_AVAILABILITY_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            {{- end }}
            {{- if .Values.tls.enabled }}
            {{- include "kvorum.tlsVariables" . | nindent 12 }}
            {{- end }}
            {{- if .Values.sentinel.enabled }}
            - {name: KVORUM_SENTINEL_PORT, value: {{ quote .Values.sentinel.port }}}
            - {name: KVORUM_SENTINEL_NAME, value: {{ include "kvorum.word" .Values.sentinel.masterName }}}
            {{- if .Values.sentinel.auth }}
            - {name: KVORUM_SENTINEL_PASSWORD_FILE, value: /run/secrets/kvorum/password}
            {{- end }}
            {{- end }}
          ports:
            - {name: client, containerPort: 6379}
            - {name: peer, containerPort: 16379}
            - {name: http, containerPort: 7379}
            {{- if .Values.sentinel.enabled }}
            - {name: sentinel, containerPort: {{ .Values.sentinel.port }}}
            {{- end }}
          # /healthz answers while the node loads its data or waits for the others, so no startup probe is needed.
          livenessProbe:
            httpGet: {path: /healthz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # This probe paces rolling updates: it first passes once the cluster can spare another pod.
          # /readyz would take every pod out of the Service when one group has no leader.
          readinessProbe:
            httpGet: {path: /readyz/node, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            # Keeps serving until the Service has stopped sending new connections here.
            preStop:
              exec: {command: [sleep, "5"]}
          resources:
            requests: {cpu: {{ quote .Values.cpu }}, memory: {{ .Values.memory.limit }}}
            limits: {memory: {{ .Values.memory.limit }}}
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- if .Values.spill.volume }}
            - {name: spill, mountPath: /spill}
            {{- end }}
            - {name: password, mountPath: /run/secrets/kvorum, readOnly: true}
            {{- if $authorities }}
            - {name: authorities, mountPath: /run/authorities, readOnly: true}
            {{- end }}
            {{- if .Values.tls.enabled }}
            - {name: tls, mountPath: /run/secrets/tls, readOnly: true}
            {{- end }}
      volumes:
        {{- with $authorities }}{{ nindent 8 . }}{{ end }}
        {{- with .Values.spill.volume }}
        - name: spill
          {{- toYaml . | nindent 10 }}
        {{- end }}
        - name: password
          secret: {secretName: {{ include "kvorum.passwordSecret" . | quote }}}
        {{- if .Values.tls.enabled }}
        - name: tls
          secret: {secretName: {{ quote .Values.tls.existingSecret }}}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec: {{- include "kvorum.claim" .Values.storage | nindent 8 }}
