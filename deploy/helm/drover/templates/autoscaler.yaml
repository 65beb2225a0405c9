{{- range $key, $role := dict "replica" "replica" "onDemand" "on-demand" "gateway" "gateway" }}
{{- $values := get $.Values $key }}
{{- with $values.autoscaling }}
{{- if .enabled }}
{{- include "drover.checkAutoscaler" (dict "root" $ "key" $key "values" $values) }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {{- include "drover.metadata" (dict "root" $ "role" $role) | nindent 2 }}
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: {{ ternary "Deployment" "StatefulSet" (eq $role "on-demand") }}
    name: {{ include "drover.name" $ }}-{{ $role }}
  minReplicas: {{ int .minReplicas }}
  maxReplicas: {{ int .maxReplicas }}
  metrics:
    - type: ContainerResource
      containerResource:
        name: cpu
        container: {{ ternary "gateway" "replica" (eq $role "gateway") }}
        target: { type: Utilization, averageUtilization: {{ int .targetCPUUtilizationPercentage }} }
  {{- with .behavior }}
  behavior: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}
