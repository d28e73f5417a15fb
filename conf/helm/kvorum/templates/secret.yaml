{{- if .Values.auth.password }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "kvorum.name" . }}
  labels: {{- include "kvorum.labels" . | nindent 4 }}
data:
  password: {{ b64enc .Values.auth.password | quote }}
{{- end }}
