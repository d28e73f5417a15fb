# For clients: any node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "kvorum.name" . }}
  labels: {{- include "kvorum.labels" . | nindent 4 }}
spec:
  selector: {{- include "kvorum.nodeLabels" . | nindent 4 }}
  ports:
    - {name: client, port: 6379, targetPort: client}
    {{- if .Values.sentinel.enabled }}
    - {name: sentinel, port: {{ .Values.sentinel.port }}, targetPort: sentinel}
    {{- end }}
---
# Gives each pod a name that stays when its IP address changes.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "kvorum.name" . }}-nodes
  labels: {{- include "kvorum.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other in order to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "kvorum.nodeLabels" . | nindent 4 }}
  ports:
    - {name: client, port: 6379, targetPort: client}
    - {name: peer, port: 16379, targetPort: peer}
    - {name: http, port: 7379, targetPort: http}
