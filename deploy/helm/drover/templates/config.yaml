apiVersion: v1
kind: ConfigMap
metadata: {{- include "drover.metadata" (dict "root" .) | nindent 2 }}
data:
  drover.yaml: | {{- include "drover.config" . | trim | nindent 4 }}
