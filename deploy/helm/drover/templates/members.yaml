{{- $gateways := include "drover.gateways" . | fromYaml }}
{{- $allPorts := include "drover.ports" . | fromYaml }}
{{- range $role, $ports := omit $allPorts (ternary "" "gateway" $gateways.dedicated) }}
{{- $values := ternary $gateways.values (get $.Values $role) (eq $role "gateway") }}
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
    {{- if include "drover.isCombined" $member }}
    - { name: gateway-metrics, port: {{ int $allPorts.gateway.metrics }}, targetPort: gateway-metrics }
    {{- end }}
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
{{- if not $gateways.dedicated }}
---
# Keeps the gateways' address in `join` valid, so that moving them restarts no other role.
apiVersion: v1
kind: Service
metadata: {{- include "drover.metadata" (dict "root" . "role" "gateway") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "drover.selector" (dict "root" . "role" "replica") | nindent 4 }}
  ports: [{ name: internal, port: {{ int $allPorts.gateway.internal }}, targetPort: gateway-link }]
{{- end }}
