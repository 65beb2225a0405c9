{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "drover.metadata" (dict "root" .) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "drover.selector" (dict "root" .) | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: internal }, { port: metrics }, { port: gateway-link }, { port: gateway-metrics }]
      from:
        - podSelector:
            matchLabels: {{- include "drover.selector" (dict "root" .) | nindent 14 }}
    - ports: [{ port: rpc }]
      {{- with .Values.networkPolicy.callers }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- with .Values.networkPolicy.monitoring }}
    - ports: [{ port: metrics }, { port: gateway-metrics }, { port: job-metrics }]
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
{{- end }}
