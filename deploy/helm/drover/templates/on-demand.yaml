{{- $member := dict "root" . "role" "on-demand" "values" .Values.onDemand "kind" "Deployment" }}
{{- $_ := set $member "containers" (include "drover.memberContainers" $member) }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "drover.metadata" $member | nindent 2 }}
spec:
  {{- with include "drover.count" $member }}
  replicas: {{ . }}
  {{- end }}
  strategy: { type: RollingUpdate, rollingUpdate: { maxUnavailable: 0, maxSurge: 25% } }
  selector:
    matchLabels: {{- include "drover.selector" $member | nindent 6 }}
  template: {{- include "drover.pod" $member | nindent 4 }}
---
# For Prometheus.
apiVersion: v1
kind: Service
metadata: {{- include "drover.metadata" $member | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "drover.selector" $member | nindent 4 }}
  ports: [{ name: metrics, port: {{ int (include "drover.ports" . | fromYaml).replica.metrics }}, targetPort: metrics }]
