{{- $name := include "kvorum.name" . }}
{{- $authorities := include "kvorum.authoritiesVolume" . }}
{{- $backup := .Values.backup }}
{{- /* `helm upgrade --reuse-values` from release 0.4 leaves this value out. */}}
{{- $upload := $backup.upload | default dict }}
{{- if $backup.enabled }}
{{- if and $upload.remote (not $upload.existingSecret) }}
{{- fail "backup.upload.remote needs backup.upload.existingSecret, a Secret with rclone's variables" }}
{{- end }}
{{- /* "backup-shell" is never scheduled. It is the pattern for a pod in which to list, fetch and restore backups. */}}
{{- range $job := list "backup" "backup-shell" }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-{{ $job }}
  labels: {{- include "kvorum.labels" $ | nindent 4 }}
spec:
  schedule: {{ quote $backup.schedule }}
  timeZone: Etc/UTC
  {{- if eq $job "backup-shell" }}
  suspend: true
  {{- end }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: {{ int $backup.deadlineSeconds }}
      template:
        metadata:
          labels:
            {{- include "kvorum.labels" $ | nindent 12 }}
            app.kubernetes.io/component: {{ $job }}
        spec:
          {{- include "kvorum.pod" $ | nindent 10 }}
          {{- include "kvorum.placement" $.Values | indent 10 }}
          restartPolicy: Never
          containers:
            - name: {{ $job }}
              {{- include "kvorum.container" $ | nindent 14 }}
              {{- if eq $job "backup-shell" }}
              # Process 1 ignores SIGTERM unless it has a handler, and the pod would take 30 seconds to end.
              command: [sh, -c, 'trap "exit 0" TERM; sleep infinity & wait']
              {{- else }}
              args:
                - backup
                - /backups
                - --keep={{ int $backup.keep }}
                - --node={{ $name }}:6379
                {{- if $backup.withSettings }}
                - --with-settings
                {{- end }}
                {{- with $upload.remote }}
                - {{ include "kvorum.word" (print "--upload=" .) }}
                {{- end }}
                {{- with $backup.user }}
                - {{ include "kvorum.word" (print "--user=" .) }}
                {{- end }}
              {{- end }}
              {{- with $upload.existingSecret }}
              envFrom:
                - secretRef: {name: {{ quote . }}}
              {{- end }}
              env:
                - {name: KVORUM_REQUIREPASS_FILE, value: /run/secrets/kvorum/password}
                {{- if $authorities }}
                - {name: SSL_CERT_FILE, value: /run/authorities/ca.crt}
                {{- end }}
                {{- if $.Values.tls.enabled }}
                - {name: KVORUM_TLS, value: "yes"}
                - {name: KVORUM_TLS_CA_CERT_FILE, value: /run/secrets/tls/ca.crt}
                {{- end }}
              resources:
                requests: {cpu: 100m, memory: 64Mi}
                limits: {memory: {{ $.Values.memory.limit }}}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: password, mountPath: /run/secrets/kvorum, readOnly: true}
                {{- if $authorities }}
                - {name: authorities, mountPath: /run/authorities, readOnly: true}
                {{- end }}
                {{- if $.Values.tls.enabled }}
                - {name: tls, mountPath: /run/secrets/tls, readOnly: true}
                {{- end }}
          volumes:
            {{- with $authorities }}{{ nindent 12 . }}{{ end }}
            - name: backups
              persistentVolumeClaim: {claimName: {{ $backup.existingClaim | default (print $name "-backups") | quote }}}
            - name: password
              secret: {secretName: {{ $backup.existingSecret | default (include "kvorum.passwordSecret" $) | quote }}}
            {{- if $.Values.tls.enabled }}
            - name: tls
              secret:
                secretName: {{ quote $.Values.tls.existingSecret }}
                items: [{key: ca.crt, path: ca.crt}]
            {{- end }}
{{- end }}
{{- if not $backup.existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backups
  labels: {{- include "kvorum.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec: {{- include "kvorum.claim" $backup | nindent 2 }}
{{- end }}
{{- end }}
