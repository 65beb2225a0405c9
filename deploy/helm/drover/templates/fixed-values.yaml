{{- /* The values that old and new pods, or callers, must agree on. Each is a list, of which an upgrade must keep an entry. */}}
{{- $config := .Values.config }}
{{- $gateways := include "drover.gateways" . | fromYaml }}
{{- $fixed := dict
  "config.cluster" (list (include "drover.cluster" .))
  "config.chain" (list $config.chain)
  "config.feed.kafka" (dig "feed" "kafka" list $config)
  "config.feed.generation" (list (dig "feed" "generation" 1 $config))
  "config.control.etcd" (dig "control" "etcd" list $config)
  "config.master.genesis" (list (dig "master" "genesis" "" $config))
  "config.gateway.group" (list (dig "gateway" "group" "main" $config))
  "config.gateway.httpsCert" (list (ternary "unset" "set" (empty (dig "gateway" "httpsCert" "" $config))))
  "gateways" (compact (list (ternary "dedicated" "" $gateways.dedicated) (ternary "inReplicas" "" $gateways.inReplicas)))
  "existingSecret" (list .Values.existingSecret)
  "existingTlsSecret" (list .Values.existingTlsSecret)
  "service.port" (list .Values.service.port)
  "service.type" (list .Values.service.type)
}}
{{- $name := printf "%s-fixed-values" (include "drover.name" .) }}
{{- $installed := dig "data" dict (lookup "v1" "ConfigMap" .Release.Namespace $name) }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "drover.metadata" (dict "root" . "role" "fixed-values") | nindent 2 }}
data:
  {{- range $key, $entries := $fixed }}
  {{- $new := toJson $entries | trimAll "[]" | replace "\"" "" }}
  {{- if and (hasKey $installed $key) (not $.Values.allowDowntime) }}
    {{- $old := get $installed $key }}
    {{- $isKept := eq $old "ClusterIP" }}
    {{- range splitList "," $old }}
      {{- $isKept = or $isKept (has . (splitList "," $new)) }}
    {{- end }}
    {{- if not $isKept }}
      {{- fail (printf "changing %s from %q to %q would interrupt the service: see docs/production/containers.md#change-a-release, or set allowDowntime" $key $old $new) }}
    {{- end }}
  {{- end }}
  {{ $key }}: {{ quote $new }}
  {{- end }}
