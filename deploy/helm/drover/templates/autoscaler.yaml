{{- range $role, $values := dict "replica" .Values.replica "on-demand" .Values.onDemand }}
{{- with $values.autoscaling }}
{{- if .enabled }}
{{- if gt (int .minReplicas) (int .maxReplicas) }}
  {{- fail (printf "the autoscaler of the %s pods has minReplicas above maxReplicas" $role) }}
{{- end }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {{- include "drover.metadata" (dict "root" $ "role" $role) | nindent 2 }}
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: {{ ternary "StatefulSet" "Deployment" (eq $role "replica") }}
    name: {{ include "drover.name" $ }}-{{ $role }}
  minReplicas: {{ int .minReplicas }}
  maxReplicas: {{ int .maxReplicas }}
  metrics:
    - type: ContainerResource
      containerResource:
        name: cpu
        container: replica
        target: { type: Utilization, averageUtilization: {{ int .targetCPUUtilizationPercentage }} }
  behavior:
    {{- if eq $role "replica" }}
    # A new replica is busy while it copies the state, and is expensive to replace, so the number changes slowly.
    scaleUp:
      stabilizationWindowSeconds: 120
      policies: [{ type: Pods, value: 1, periodSeconds: 600 }]
    scaleDown:
      stabilizationWindowSeconds: 3600
      policies: [{ type: Pods, value: 1, periodSeconds: 1800 }]
    {{- else }}
    scaleUp:
      stabilizationWindowSeconds: 0
      policies: [{ type: Percent, value: 100, periodSeconds: 15 }, { type: Pods, value: 4, periodSeconds: 15 }]
    # A removed replica takes only its cache with it.
    scaleDown:
      stabilizationWindowSeconds: 120
      policies: [{ type: Percent, value: 50, periodSeconds: 60 }]
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
