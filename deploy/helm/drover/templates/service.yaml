{{- $gateways := include "drover.gateways" . | fromYaml }}
{{- /* With both kinds, the Service selects every pod, and only those with the port `rpc` become its endpoints. */}}
{{- $role := ternary (ternary "" "gateway" $gateways.inReplicas) "replica" $gateways.dedicated -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "drover.metadata" (dict "root" .) | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "drover.selector" (dict "root" . "role" $role) | nindent 4 }}
  ports:
    - { name: rpc, port: {{ int .Values.service.port }}, targetPort: rpc }
