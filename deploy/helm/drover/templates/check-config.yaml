{{- $container := printf "- name: check\n  args: [config, show]\n  resources: { requests: { cpu: 100m, memory: 256Mi } }\n%s" (include "drover.container" . | indent 2) }}
{{- $member := dict "root" . "role" "check" "values" (pick .Values.gateway "nodeSelector" "tolerations") "containers" $container }}
{{- $pod := include "drover.pod" $member | fromYaml }}
# Lets the new image check the whole cluster file before an upgrade changes anything.
apiVersion: v1
kind: Pod
metadata:
  {{- include "drover.metadata" $member | nindent 2 }}
    # For ${POD_INDEX}.
    apps.kubernetes.io/pod-index: "0"
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
    {{- toYaml $pod.metadata.annotations | nindent 4 }}
spec: {{- merge (dict "restartPolicy" "Never") $pod.spec | toYaml | nindent 2 }}
