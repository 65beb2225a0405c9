apiVersion: v1
kind: Service
metadata:
  {{- include "drover.metadata" (dict "root" .) | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "drover.selector" (dict "root" . "role" "gateway") | nindent 4 }}
  ports:
    - { name: rpc, port: {{ int .Values.service.port }}, targetPort: rpc }
