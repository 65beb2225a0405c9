{{- range $role, $ports := include "drover.ports" . | fromYaml }}
{{- $values := get $.Values $role }}
{{- $member := dict "root" $ "role" $role "values" $values "ports" $ports }}
{{- if not (dig "autoscaling" "enabled" false $values) }}
  {{- $_ := set $member "count" $values.count }}
{{- end }}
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
  maxUnavailable: 1
  # A master whose Ethereum node is down must not keep a Kubernetes node from draining.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "drover.selector" $member | nindent 6 }}
{{- end }}
