{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "drover.metadata" (dict "root" .) | nindent 2 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels: {{- include "drover.selector" (dict "root" .) | nindent 6 }}
  endpoints:
    {{- range $port, $job := dict "metrics" "drover-$1" "gateway-metrics" "drover-gateway" "job-metrics" "drover-snapshot" }}
    - port: {{ $port }}
      interval: {{ $.Values.serviceMonitor.interval }}
      # The alert rules and the Grafana dashboard expect these labels.
      relabelings:
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_container_name]
          targetLabel: job
          replacement: {{ $job }}
        - { action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance }
        - { action: replace, targetLabel: cluster, replacement: {{ include "drover.cluster" $ | quote }} }
    {{- end }}
{{- end }}
