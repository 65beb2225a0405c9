{{- if and .Values.config.snapshots (ne (toString .Values.config.snapshots.trim) "false") }}
{{- $values := merge (dict "count" 1) (deepCopy .Values.snapshots) (pick .Values.replica "persistence") }}
{{- $containers := include "drover.retainContainer" . }}
{{ include "drover.statefulSet" (dict "root" . "role" "retain" "values" $values "containers" $containers) }}
{{- end }}
