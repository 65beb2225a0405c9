{{- if and .Values.config.snapshots (ne (toString .Values.config.snapshots.trim) "false") }}
{{- $values := merge (deepCopy .Values.snapshots) (pick .Values.replica "persistence") }}
{{- $containers := include "drover.retainContainer" . }}
{{ include "drover.statefulSet" (dict "root" . "role" "retain" "values" $values "count" 1 "containers" $containers) }}
{{- end }}
