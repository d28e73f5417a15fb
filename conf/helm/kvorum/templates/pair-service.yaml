{{- if (.Values.pairService).enabled }}
{{- $service := .Values.pairService }}
{{- /* `helm upgrade --reuse-values` from an earlier release leaves the defaults out. */}}
{{- $type := $service.type | default "LoadBalancer" }}
{{- if and (eq $type "LoadBalancer") (not $service.sourceRanges) }}
{{- fail "pairService.sourceRanges must list the other region's networks, because a load balancer may be public" }}
{{- end }}
{{- if and (ne $type "LoadBalancer") $service.sourceRanges }}
{{- fail "pairService.sourceRanges needs type=LoadBalancer, because no other type enforces them" }}
{{- end }}
{{- if and (eq $type "ClusterIP") $service.nodePort }}
{{- fail "pairService.nodePort needs type=NodePort or type=LoadBalancer" }}
{{- end }}
# For the other cluster of a pair: any node that is ready answers a standby.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "kvorum.name" . }}-pair
  labels: {{- include "kvorum.labels" . | nindent 4 }}
  {{- with $service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $type }}
  {{- if eq $type "LoadBalancer" }}
  # A node port would admit any network. Kubernetes still opens a port that is named below.
  allocateLoadBalancerNodePorts: false
  {{- end }}
  {{- with $service.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector: {{- include "kvorum.nodeLabels" . | nindent 4 }}
  ports:
    - name: client
      port: 6379
      targetPort: client
      {{- with $service.nodePort }}
      nodePort: {{ int . }}
      {{- end }}
{{- end }}
