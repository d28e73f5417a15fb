{{- /* Refuses values that do not go together. values.schema.json checks each value by itself. */}}
{{- if eq (empty .Values.auth.password) (empty .Values.auth.existingSecret) }}
{{- fail "set either auth.password or auth.existingSecret" }}
{{- end }}
{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- fail "tls.enabled needs tls.existingSecret" }}
{{- end }}
{{- if and .Values.sentinel.enabled (eq .Values.mode "cluster") }}
{{- fail "sentinel.enabled needs mode=plain, because Sentinel clients cannot follow redirections" }}
{{- end }}
{{- if and .Values.spread (eq .Values.mode "cluster") }}
{{- fail "spread needs mode=plain, because cluster clients compute each key's slot themselves" }}
{{- end }}
{{- if and (without (.Values.memory.evictOnly | default list) "none") (ne (.Values.memory.policy | default "noeviction") "noeviction") }}
{{- fail "memory.evictOnly needs memory.policy=noeviction; memory.evictOnlyPolicy says how the cache is evicted" }}
{{- end }}
{{- if and .Values.cache (without (.Values.memory.evictOnly | default list) "none") }}
{{- fail "cache lets every key be evicted; for a cache beside durable data, set memory.evictOnly alone" }}
{{- end }}
{{- if and .Values.history (eq (include "kvorum.storage" .) "memory") }}
{{- fail "history needs storage.type=disk" }}
{{- end }}
{{- if and .Values.zones.enabled (gt (int .Values.size) 3) (semverCompare "<1.35.0-0" .Capabilities.KubeVersion.Version) }}
{{- fail "zones.enabled with more than three nodes needs Kubernetes 1.35, which tells pods their zone" }}
{{- end }}
{{- /* A CronJob's name has at most 52 characters, of which "-backup-shell" takes 13. */}}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,38}$" (include "kvorum.name" .)) }}
{{- fail "the release's name must start with a letter, and have no dots and at most 32 characters" }}
{{- end }}
