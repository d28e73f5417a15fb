{{/* The name of the Service, and the start of all other names. The alerts rely on "kvorum" in it. */}}
{{- define "kvorum.name" -}}
{{ .Release.Name }}{{ if not (contains "kvorum" .Release.Name) }}-kvorum{{ end }}
{{- end }}

{{- define "kvorum.labels" -}}
app.kubernetes.io/name: kvorum
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{/* The component keeps the backups' and the proxies' pods out of the nodes' Services and the disruption budget. */}}
{{- define "kvorum.nodeLabels" -}}
{{ include "kvorum.labels" . }}
app.kubernetes.io/component: node
{{- end }}

{{- define "kvorum.proxyLabels" -}}
{{ include "kvorum.labels" . }}
app.kubernetes.io/component: proxy
{{- end }}

{{- define "kvorum.domain" -}}
{{ include "kvorum.name" . }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{/* Further pods and the proxies join through the first three nodes, so that a change of size restarts no pod. */}}
{{- define "kvorum.founders" -}}
{{- $founders := list }}
{{- range until (int (min 3 .Values.size)) }}
{{- $founders = append $founders (printf "%s-%d.%s:6379" (include "kvorum.name" $) . (include "kvorum.domain" $)) }}
{{- end }}
{{- join "," $founders }}
{{- end }}

{{- define "kvorum.storage" -}}
{{ .Values.storage.type | default (.Values.cache | default false | ternary "memory" "disk") }}
{{- end }}

{{- define "kvorum.passwordSecret" -}}
{{ .Values.auth.existingSecret | default (include "kvorum.name" .) }}
{{- end }}

{{/* A value as an argument or a variable. Helm would print 1000000 as 1e+06, and Kubernetes would expand $(NAME). */}}
{{- define "kvorum.word" -}}
{{- if kindIs "string" . }}{{ replace "$" "$$" . | quote }}
{{- else if kindIs "bool" . }}{{ ternary "yes" "no" . | quote }}
{{- else }}{{ toJson . | quote }}
{{- end }}
{{- end }}

{{/* What all pods share. */}}
{{- define "kvorum.pod" -}}
# The variables for a Service named kvorum, such as KVORUM_PORT, would look like settings.
enableServiceLinks: false
automountServiceAccountToken: false
securityContext:
  runAsNonRoot: true
  {{- /* OpenShift refuses a pod whose ids are outside the range of its namespace. */}}
  {{- $id := .Values.userId | default "auto" }}
  {{- if eq (toString $id) "auto" }}
  {{- $id = ternary "assigned" 10001 (.Capabilities.APIVersions.Has "security.openshift.io/v1") }}
  {{- end }}
  {{- if ne (toString $id) "assigned" }}
  runAsUser: {{ int $id }}
  runAsGroup: {{ int $id }}
  fsGroup: {{ int $id }}
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ toJson . }}
{{- end }}
{{- end }}

{{/* Takes values with `nodeSelector` and `tolerations`. */}}
{{- define "kvorum.placement" -}}
{{- range $field, $value := pick . "nodeSelector" "tolerations" }}
{{- if $value }}
{{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- define "kvorum.tlsVariables" -}}
- {name: KVORUM_TLS, value: "yes"}
- {name: KVORUM_TLS_CERT_FILE, value: /run/secrets/tls/tls.crt}
- {name: KVORUM_TLS_KEY_FILE, value: /run/secrets/tls/tls.key}
- {name: KVORUM_TLS_CA_CERT_FILE, value: /run/secrets/tls/ca.crt}
{{- end }}

{{- define "kvorum.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The volume of sourceAuthorities. `helm upgrade --reuse-values` from release 0.3 leaves that value out. */}}
{{- define "kvorum.authoritiesVolume" -}}
{{- with (.Values.sourceAuthorities).existingConfigMap -}}
- name: authorities
  configMap:
    name: {{ quote . }}
    items: [{key: {{ $.Values.sourceAuthorities.key | default "ca.crt" | quote }}, path: ca.crt}]
{{- end }}
{{- end }}

{{/* Takes values with `size` and `className`. */}}
{{- define "kvorum.claim" -}}
accessModes: [ReadWriteOnce]
resources:
  requests: {storage: {{ .size }}}
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}
