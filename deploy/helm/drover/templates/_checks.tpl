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
