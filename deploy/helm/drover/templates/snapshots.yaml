{{- if .Values.config.snapshots }}
# Leads Prometheus to every pod with a snapshot or retention job.
apiVersion: v1
kind: Service
metadata: {{- include "drover.metadata" (dict "root" . "role" "jobs") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "drover.selector" (dict "root" .) | nindent 4 }}
  ports: [{ name: job-metrics, port: 8557, targetPort: job-metrics }]
{{- if .Values.snapshots.dedicated }}
{{- $ports := (include "drover.ports" . | fromYaml).replica }}
{{- $values := merge (dict "count" 1) (omit (deepCopy .Values.snapshots) "resources") (omit .Values.replica "autoscaling") }}
{{- $member := dict "root" . "role" "snapshot" "values" $values }}
{{- $_ := set $member "containers" (include "drover.memberContainers" $member) }}
---
{{ include "drover.statefulSet" $member }}
---
apiVersion: v1
kind: Service
metadata: {{- include "drover.metadata" $member | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "drover.selector" $member | nindent 4 }}
  ports: [{ name: metrics, port: {{ int $ports.metrics }}, targetPort: metrics }]
{{- end }}
{{- else if .Values.snapshots.dedicated }}
{{- fail "snapshots.dedicated requires config.snapshots" }}
{{- end }}
