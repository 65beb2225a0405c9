{{/*
Refuses a change that a running StatefulSet rejects, or that stops its last ready pod. Takes the root context, the role, and
the new `count` and `annotations`.
*/}}
{{- define "drover.checkStatefulSet" -}}
{{- $name := printf "%s-%s" (include "drover.name" .root) .role }}
{{- $namespace := .root.Release.Namespace }}
{{- $live := lookup "apps/v1" "StatefulSet" $namespace $name }}
{{- $old := dig "metadata" "annotations" dict $live }}
{{- if hasKey $old "drover/volumes" }}
  {{- if ne (get $old "drover/volumes") (get .annotations "drover/volumes") }}
    {{- fail (printf "Kubernetes cannot change the volumes of a StatefulSet. Run `kubectl delete statefulset %s --cascade=orphan`, which keeps its pods, and upgrade again. Existing volumes stay as they are" $name) }}
  {{- end }}
  {{- if and (has .role (list "master" "replica" "gateway")) (not .root.Values.allowDowntime) }}
    {{- $count := .count | default $live.spec.replicas | int }}
    {{- $isChanged := ne (get $old "drover/pod") (get .annotations "drover/pod") }}
    {{- $stopped := list }}
    {{- $isServed := false }}
    {{- range $ordinal := until (int $live.spec.replicas) }}
      {{- $pod := printf "%s-%d" $name $ordinal }}
      {{- range dig "status" "conditions" list (lookup "v1" "Pod" $namespace $pod) }}
        {{- if and (eq .type "Ready") (eq .status "True") }}
          {{- /* Scaling down removes the highest ordinals, and a rollout replaces the highest one without waiting for the others. */}}
          {{- if ge $ordinal (ternary (sub $count 1) (int64 $count) $isChanged) }}
            {{- $stopped = append $stopped $pod }}
          {{- else }}
            {{- $isServed = true }}
          {{- end }}
        {{- end }}
      {{- end }}
    {{- end }}
    {{- if and $stopped (not $isServed) }}
      {{- fail (printf "this upgrade would stop %s while no other %s is ready: wait for one, raise %s.count, or set allowDowntime" (join ", " $stopped) .role .role) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/*
Refuses an autoscaler that could only grow, or never grow, or that would overfill the gateway group. Takes the root context,
the `key` of a role in the values, and its values.
*/}}
{{- define "drover.checkAutoscaler" -}}
{{- $scaling := .values.autoscaling }}
{{- if gt (int $scaling.minReplicas) (int $scaling.maxReplicas) }}
  {{- fail (printf "%s.autoscaling has minReplicas above maxReplicas" .key) }}
{{- end }}

{{- $resources := .values.resources | default dict }}
{{- $limit := include "drover.millicores" (dig "limits" "cpu" 0 $resources) | int }}
{{- $request := include "drover.millicores" (dig "requests" "cpu" 0 $resources) | int | default $limit }}
{{- $target := div (mul $request $scaling.targetCPUUtilizationPercentage) 100 }}
{{- $aim := printf "%s.autoscaling aims at %dm of CPU for each pod" .key $target }}
{{- /* An idle pod uses 40m, and up to 75m on a busy machine. The last extra pod leaves only if the others can also absorb that. */}}
{{- $least := add 75 (div 75 $scaling.minReplicas) | max 100 }}
{{- if lt $target $least }}
  {{- fail (printf "%s, so idle pods would never be removed: raise %s.resources.requests.cpu until that is at least %dm" $aim .key $least) }}
{{- end }}
{{- /* Kubernetes adds a pod only from 110 % of the target on. */}}
{{- $threshold := div (mul $target 110) 100 }}
{{- if and $limit (ge $threshold $limit) }}
  {{- fail (printf "%s, so its CPU limit would keep it from adding one: lower targetCPUUtilizationPercentage" $aim) }}
{{- end }}

{{- if eq .key "gateway" }}
  {{- /* Either is 0 if it comes from a variable. */}}
  {{- $config := .root.Values.config.gateway | default dict }}
  {{- $processes := dig "processes" 1 $config | int }}
  {{- $threads := dig "rpcThreads" 1 $config | int }}
  {{- if and $processes $threads (ge $threshold (mul (max $processes $threads) 1000)) }}
    {{- fail (printf "%s, but an RPC thread uses one core at most: lower gateway.resources.requests.cpu, or raise config.gateway.rpcThreads" $aim) }}
  {{- end }}
{{- end }}
{{- $hasGateways := or (eq .key "gateway") (include "drover.isCombined" (dict "root" .root "role" .key)) }}
{{- if and $hasGateways (gt (int $scaling.maxReplicas) 128) }}
  {{- fail (printf "a gateway group has at most 128 members: lower %s.autoscaling.maxReplicas" .key) }}
{{- end }}
{{- end }}

{{/* Converts a quantity of CPU, such as 1.5 or 200m. */}}
{{- define "drover.millicores" -}}
{{- $text := toString . }}
{{- mulf (trimSuffix "m" $text) (ternary 1 1000 (hasSuffix "m" $text)) | int }}
{{- end }}
