{{- range $role, $ports := include "drover.ports" . | fromYaml }}
{{- $values := get $.Values $role }}
{{- $member := dict "root" $ "role" $role "values" $values }}
{{- $_ := set $member "containers" (include "drover.memberContainers" $member) }}
---
{{ include "drover.statefulSet" $member }}
---
apiVersion: v1
kind: Service
metadata: {{- include "drover.metadata" $member | nindent 2 }}
spec:
  clusterIP: None
  # Members must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: {{- include "drover.selector" $member | nindent 4 }}
  ports:
    - { name: internal, port: {{ int $ports.internal }}, targetPort: internal }
    - { name: metrics, port: {{ int $ports.metrics }}, targetPort: metrics }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "drover.metadata" $member | nindent 2 }}
spec:
  {{- if and (eq $role "replica") (eq (int $values.count) 1) (not $values.autoscaling.enabled) (not $.Values.allowDowntime) }}
  minAvailable: 1
  {{- else }}
  maxUnavailable: 1
  {{- end }}
  {{- /* A replica that is not ready may still serve, and have the only copy of the state. */}}
  {{- if ne $role "replica" }}
  # A master whose Ethereum node is down must not keep a Kubernetes node from draining.
  unhealthyPodEvictionPolicy: AlwaysAllow
  {{- end }}
  selector:
    matchLabels: {{- include "drover.selector" $member | nindent 6 }}
{{- end }}
