{{- with .Values.replica.autoscaling }}
{{- if .enabled }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {{- include "drover.metadata" (dict "root" $ "role" "replica") | nindent 2 }}
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: StatefulSet, name: {{ include "drover.name" $ }}-replica }
  minReplicas: {{ int .minReplicas }}
  maxReplicas: {{ int .maxReplicas }}
  metrics:
    - type: ContainerResource
      containerResource:
        name: cpu
        container: replica
        target: { type: Utilization, averageUtilization: {{ int .targetCPUUtilizationPercentage }} }
  # A new replica is busy while it copies the state, and is expensive to replace, so the number changes slowly.
  behavior:
    scaleUp:
      stabilizationWindowSeconds: 120
      policies: [{ type: Pods, value: 1, periodSeconds: 600 }]
    scaleDown:
      stabilizationWindowSeconds: 3600
      policies: [{ type: Pods, value: 1, periodSeconds: 1800 }]
{{- end }}
{{- end }}
