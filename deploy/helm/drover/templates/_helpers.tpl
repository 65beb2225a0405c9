{{/* The prefix of all names. It leaves room for a role and an ordinal within the 48 characters of an id. */}}
{{- define "drover.name" -}}
{{- ternary .Release.Name (printf "%s-drover" .Release.Name) (contains "drover" .Release.Name) | trunc 36 | trimSuffix "-" -}}
{{- end }}

{{- define "drover.cluster" -}}
{{- .Values.config.cluster | default .Release.Name | replace "." "-" -}}
{{- end }}

{{/* Takes the root context and, optionally, a role. */}}
{{- define "drover.selector" -}}
app.kubernetes.io/name: drover
app.kubernetes.io/instance: {{ .root.Release.Name | quote }}
{{- with .role }}
app.kubernetes.io/component: {{ . }}
{{- end }}
{{- end }}

{{/* Takes the root context and, optionally, a role. */}}
{{- define "drover.metadata" -}}
name: {{ include "drover.name" .root }}{{ with .role }}-{{ . }}{{ end }}
namespace: {{ .root.Release.Namespace | quote }}
labels:
  {{- include "drover.selector" . | nindent 2 }}
  app.kubernetes.io/version: {{ .root.Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ .root.Release.Service }}
{{- end }}

{{/* The ports of each role: the internal one, and the one with /metrics, /live and /ready. */}}
{{- define "drover.ports" -}}
master: { internal: 8641, metrics: 8640 }
replica: { internal: 8556, metrics: 8555 }
gateway: { internal: 8610, metrics: 8611 }
{{- end }}

{{- define "drover.rpcPort" -}}
{{- dig "gateway" "port" 8545 .Values.config | int -}}
{{- end }}

{{/*
Says where the gateways run: in `dedicated` pods, which then have these `values`, and `inReplicas`. Takes the root context.

`auto` leaves a release the dedicated gateways that it has, because removing them takes two upgrades.
*/}}
{{- define "drover.gateways" -}}
{{- $values := deepCopy .Values.gateway }}
{{- $isScaled := dig "autoscaling" "enabled" false $values }}
{{- if eq (toString $values.count) "auto" }}
  {{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-gateway" (include "drover.name" .)) }}
  {{- $_ := set $values "count" (ternary 0 3 (empty $live)) }}
{{- end }}
{{- $isDedicated := or $isScaled (ne (toString $values.count) "0") }}
{{- dict "dedicated" $isDedicated "inReplicas" (or (not $isDedicated) (eq (toString $values.inReplicas) "true")) "values" $values | toYaml }}
{{- end }}

{{/* Prints "true" if the pods of a role run a gateway beside their replica. Takes the root context and the role. */}}
{{- define "drover.isCombined" -}}
{{- if and (eq .role "replica") (include "drover.gateways" .root | fromYaml).inReplicas }}true{{ end }}
{{- end }}

{{/* The cluster file. */}}
{{- define "drover.config" -}}
{{- $config := deepCopy .Values.config }}
{{- $name := include "drover.name" . }}
{{- $ports := include "drover.ports" . | fromYaml }}
{{- range $key := list "machines" "join" "datadir" "secret" "secretFile" "tls" }}
  {{- if hasKey $config $key }}
    {{- fail (printf "config.%s is not supported: the chart sets the addresses, the volumes and the secrets" $key) }}
  {{- end }}
{{- end }}
{{- range $role, $_ := $ports }}
  {{- range $key := list "id" "listen" "advertise" "host" "adminHost" "adminPort" "datadir" (ternary "" "port" (eq $role "gateway")) }}
    {{- if hasKey (get $config $role | default dict) $key }}
      {{- fail (printf "config.%s.%s is not supported: the chart sets it" $role $key) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- range $path := list "feed.embedded" "control.members" "control.standalone" }}
  {{- $keys := splitList "." $path }}
  {{- if dig (first $keys) (last $keys) nil $config }}
    {{- fail (printf "config.%s is not supported: the chart needs Kafka and etcd" $path) }}
  {{- end }}
{{- end }}
{{- if or (not .Values.replica.persistence) (eq (dig "replica" "state" "" $config) "on-demand") (ne (dig "replica" "serve" "all" $config) "all") }}
  {{- fail "the pods under `replica` keep the full state, so they need replica.persistence, `serve: all` and a source of state. For replicas without a volume, set onDemand.count" }}
{{- end }}
{{- if not (dig "feed" "kafka" nil $config) }}
  {{- fail "set config.feed.kafka to the addresses of your Kafka brokers" }}
{{- end }}
{{- if not (dig "control" "etcd" nil $config) }}
  {{- if or (ne (toString .Values.gateway.count) "1") .Values.gateway.inReplicas (dig "autoscaling" "enabled" false .Values.gateway) }}
    {{- fail "several gateways share their head through etcd: set config.control.etcd to its client URLs, or gateway.count to 1 without an autoscaler" }}
  {{- end }}
  {{- $_ := unset $config "control" }}
{{- end }}
{{- $own := dict "cluster" (include "drover.cluster" .) "secretFile" "/run/secrets/drover/secret" }}
{{- $join := list }}
{{- range $role, $port := $ports }}
  {{- $join = append $join (printf "%s-%s:%d" $name $role (int $port.internal)) }}
{{- end }}
{{- $_ := set $own "join" $join }}
{{- $_ := set $own "replica" (dict "host" "0.0.0.0") }}
{{- if .Values.replica.basePersistence }}
  {{- $_ := set $own.replica "baseDatadir" "/var/lib/drover-base" }}
{{- end }}
{{- $_ := set $own "gateway" (dict "adminHost" "0.0.0.0") }}
{{- /* Drover would otherwise count the cores of the Kubernetes node. Beside a replica, this would replace that one's default. */}}
{{- if (include "drover.gateways" . | fromYaml).dedicated }}
  {{- $_ := set $own.gateway "rpcThreads" (dig "gateway" "rpcThreads" 1 $config) }}
{{- end }}
{{- if .Values.existingTlsSecret }}
  {{- $_ := set $own "tls" (dict "cert" "/run/secrets/tls/tls.crt" "key" "/run/secrets/tls/tls.key" "ca" "/run/secrets/tls/ca.crt") }}
{{- end }}
{{- mergeOverwrite $config $own | toYaml }}
{{- end }}

{{/* The part of the cluster file that a role reads, so that no other change restarts it. Takes the root context and the role. */}}
{{- define "drover.roleConfig" -}}
{{- $all := include "drover.config" .root | fromYaml }}
{{- $config := omit $all "master" "replica" "gateway" "dashboard" "control" "snapshots" }}
{{- $genesis := pick ($all.master | default dict) "genesis" }}
{{- $snapshots := $all.snapshots | default dict }}
{{- $storage := pick $snapshots "url" "s3Endpoint" }}
{{- $creating := omit $snapshots "retentionTime" }}
{{- $sections := dict
  "check" $all
  "gateway" (pick $all "gateway" "control")
  "master" (dict "master" $all.master "snapshots" $storage)
  "replica" (dict "master" $genesis "replica" $all.replica "snapshots" (ternary $storage $creating .root.Values.snapshots.dedicated))
  "snapshot" (dict "master" $genesis "replica" $all.replica "snapshots" $creating)
  "on-demand" (dict "master" $genesis "replica" (omit $all.replica "state" "stateSyncEnode" "syncDutyCycle" "trie" "snapshots" "s3Endpoint" "baseDatadir" "stateHistory" "blockHistory"))
  "retain" (dict "replica" (pick $all.replica "vhosts" "minFreeDisk" "mapSize") "snapshots" $snapshots)
}}
{{- $own := get $sections .role }}
{{- if include "drover.isCombined" . }}
  {{- $own = merge $own $sections.gateway }}
{{- end }}
{{- range $name, $section := $own }}
  {{- with $section }}
    {{- $_ := set $config $name . }}
  {{- end }}
{{- end }}
{{- toYaml $config }}
{{- end }}

{{/* The fields that all containers share, ending with the list of mounts. Takes the root context. */}}
{{- define "drover.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion | toString) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
env:
  - { name: DROVER_CONFIG, value: /etc/drover/drover.yaml }
  - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
  - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
  - { name: POD_INDEX, valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } } }
  - { name: POD_COMPONENT, valueFrom: { fieldRef: { fieldPath: "metadata.labels['app.kubernetes.io/component']" } } }
  {{- with .Values.env }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- with .Values.envFrom }}
envFrom: {{- toYaml . | nindent 2 }}
{{- end }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
volumeMounts:
  - { name: config, mountPath: /etc/drover, readOnly: true }
  - { name: secret, mountPath: /run/secrets/drover, readOnly: true }
  {{- if .Values.existingTlsSecret }}
  - { name: tls, mountPath: /run/secrets/tls, readOnly: true }
  {{- end }}
  - { name: data, mountPath: /var/lib/drover }
  - { name: tmp, mountPath: /tmp }
  {{- with .Values.extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}

{{/* A pod template. Takes the root context, the role, the role's values and its `containers` as text. */}}
{{- define "drover.pod" -}}
{{- $isCombined := include "drover.isCombined" . -}}
metadata:
  labels: {{- include "drover.selector" . | nindent 4 }}
  annotations:
    {{- /* Unlike a ConfigMap, this belongs to a revision, so a pod that restarts during a rollout keeps its file. */}}
    drover/config: | {{- include "drover.roleConfig" . | trim | nindent 6 }}
    {{- with .values.podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  # Service links would define variables such as DROVER_PORT, which Drover reads as options.
  enableServiceLinks: false
  # PID 1 cannot kill itself, which Drover does when its shutdown hangs.
  shareProcessNamespace: true
  terminationGracePeriodSeconds: {{ if $isCombined }}120{{ else }}60{{ end }}
  automountServiceAccountToken: false
  {{- with .root.Values.serviceAccountName }}
  serviceAccountName: {{ . }}
  {{- end }}
  {{- with .root.Values.image.pullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    runAsNonRoot: true
    runAsUser: 1000
    fsGroup: 1000
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: { type: RuntimeDefault }
  {{- with pick .values "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints" "priorityClassName" }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  {{- if not (hasKey .values "topologySpreadConstraints") }}
  topologySpreadConstraints:
    {{- range $key := list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
    - maxSkew: 1
      topologyKey: {{ $key }}
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels: {{- include "drover.selector" $ | nindent 10 }}
    {{- end }}
  {{- end }}
  containers: {{- .containers | nindent 4 }}
  volumes:
    - name: config
      downwardAPI:
        items: [{ path: drover.yaml, fieldRef: { fieldPath: "metadata.annotations['drover/config']" } }]
    - name: secret
      secret:
        secretName: {{ .root.Values.existingSecret | quote }}
        defaultMode: 0440
        items: [{ key: secret, path: secret }]
    {{- with .root.Values.existingTlsSecret }}
    - { name: tls, secret: { secretName: {{ quote . }}, defaultMode: 0440 } }
    {{- end }}
    - { name: tmp, emptyDir: {} }
    {{- if not .values.persistence }}
    - { name: data, emptyDir: {} }
    {{- end }}
    {{- $ofGateway := and $isCombined .root.Values.gateway.extraVolumes }}
    {{- with concat (.root.Values.extraVolumes | default list) (.values.extraVolumes | default list) ($ofGateway | default list) | uniq }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}

{{/*
Prints the number of pods, or nothing if the field must be left to an autoscaler. Takes the root context, the role, its values
and the `kind` of the workload.

Kubernetes resets the number to one when its last owner stops applying it. So Helm repeats the current number until an
autoscaler has taken the field over. Without server-side apply, it must always do so.
*/}}
{{- define "drover.count" -}}
{{- $scaling := .values.autoscaling | default dict }}
{{- if and (not $scaling.enabled) (not (kindIs "invalid" .values.count)) }}
  {{- int .values.count }}
{{- else }}
  {{- with lookup "apps/v1" .kind .root.Release.Namespace (printf "%s-%s" (include "drover.name" .root) .role) }}
    {{- $isReleased := false }}
    {{- range .metadata.managedFields }}
      {{- if and (eq .manager "helm") (eq .operation "Apply") }}
        {{- $isReleased = not (hasKey (get .fieldsV1 "f:spec") "f:replicas") }}
      {{- end }}
    {{- end }}
    {{- if not $isReleased }}
      {{- /* A HorizontalPodAutoscaler ignores a workload without pods. */}}
      {{- max .spec.replicas (ternary $scaling.minReplicas 0 (not (not $scaling.enabled))) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* A StatefulSet, for a process that keeps its id across restarts. Takes what `drover.pod` takes. */}}
{{- define "drover.statefulSet" -}}
{{- $pod := include "drover.pod" . }}
{{- $count := include "drover.count" (merge (dict "kind" "StatefulSet") .) }}
{{- $annotations := dict "drover/pod" (sha256sum $pod) "drover/volumes" (list (.values.persistence | default dict) (.values.basePersistence | default dict) | toJson) }}
{{- include "drover.checkStatefulSet" (merge (dict "count" $count "annotations" $annotations) .) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "drover.metadata" . | nindent 2 }}
  annotations: {{- toYaml $annotations | nindent 4 }}
spec:
  serviceName: {{ include "drover.name" .root }}-{{ .role }}
  {{- with $count }}
  replicas: {{ . }}
  {{- end }}
  podManagementPolicy: Parallel
  # Gives the other members and kube-proxy time to find a new pod before the next one stops.
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "drover.selector" . | nindent 6 }}
  template: {{- $pod | nindent 4 }}
  {{- if or .values.persistence .values.basePersistence }}
  volumeClaimTemplates:
    {{- range $name, $claim := dict "data" .values.persistence "base" .values.basePersistence }}
    {{- with $claim }}
    - metadata: { name: {{ $name }} }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        {{- with .dataSource }}
        dataSource: {{- toYaml . | nindent 10 }}
        {{- end }}
        resources: { requests: { storage: {{ required "a volume needs a size" .size }} } }
    {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* The containers of a member. Takes the root context, the role and its values. */}}
{{- define "drover.memberContainers" -}}
{{- $command := ternary .role "replica" (has .role (list "master" "gateway")) }}
{{- $allPorts := include "drover.ports" .root | fromYaml }}
{{- $ports := get $allPorts $command }}
{{- $isCombined := include "drover.isCombined" . }}
{{- $probed := ternary "metrics" "gateway-metrics" (empty $isCombined) -}}
- name: {{ $command }}
  args:
    {{- if $isCombined }}
    - gateway
    - --advertise=$(POD_IP)
    - --id={{ include "drover.name" .root }}-gateway-r$(POD_INDEX)
    - --
    {{- end }}
    - {{ $command }}
    - --advertise=$(POD_IP)
    {{- /* The name of a Deployment's pod may be too long for an id. Drover then derives one from it. */}}
    {{- if or (ne .role "on-demand") (le (len (include "drover.name" .root)) 21) }}
    - --id=$(POD_NAME)
    {{- end }}
    {{- with get (dict "snapshot" "--serve=none" "on-demand" "--state=on-demand") .role }}
    - {{ . }}
    {{- end }}
  {{- include "drover.container" .root | nindent 2 }}
    {{- if .values.basePersistence }}
    - { name: base, mountPath: /var/lib/drover-base }
    {{- end }}
    {{- $ofGateway := and $isCombined .root.Values.gateway.extraVolumeMounts }}
    {{- with concat (.values.extraVolumeMounts | default list) ($ofGateway | default list) | uniq }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  ports:
    - { name: internal, containerPort: {{ int $ports.internal }} }
    - { name: metrics, containerPort: {{ int $ports.metrics }} }
    {{- if $isCombined }}
    - { name: gateway-link, containerPort: {{ int $allPorts.gateway.internal }} }
    - { name: gateway-metrics, containerPort: {{ int $allPorts.gateway.metrics }} }
    {{- end }}
    {{- if or $isCombined (eq .role "gateway") }}
    - { name: rpc, containerPort: {{ include "drover.rpcPort" .root }} }
    {{- end }}
  # A replica may restore a snapshot or wait for a master before it listens.
  startupProbe: { httpGet: { path: /live, port: {{ $probed }} }, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 10800 }
  livenessProbe: { httpGet: { path: /live, port: {{ $probed }} }, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6 }
  readinessProbe:
    {{- if $isCombined }}
    {{- /* Rollouts and evictions wait for the replica, but callers keep their gateways if no replica is complete. */}}
    httpGet: { path: "/ready?replica=full", port: gateway-metrics }
    {{- else }}
    {{- /* Only rollouts and evictions depend on a replica's readiness, because gateways find it by gossip. */}}
    httpGet: { path: {{ ternary "/ready?state=full" "/ready" (eq .role "replica") | quote }}, port: metrics }
    {{- end }}
    # Two failures take less time than a gateway's drain delay.
    periodSeconds: 2
    timeoutSeconds: 2
    failureThreshold: 2
  {{- if and (eq $command "replica") (not $isCombined) }}
  lifecycle:
    preStop: { exec: { command: [drover, drain] } }
  {{- end }}
  resources: {{- toYaml .values.resources | nindent 4 }}
{{- if and .root.Values.config.snapshots (eq .role (ternary "snapshot" "replica" .root.Values.snapshots.dedicated)) }}
# Whichever replica finds that a snapshot is due takes it.
- name: snapshot
  args: [snapshot, create, "--interval={{ .root.Values.config.snapshots.every | default "24h" }}", --metrics-host=0.0.0.0, --metrics-port=8557]
  ports: [{ name: job-metrics, containerPort: 8557 }]
  {{- include "drover.container" .root | nindent 2 }}
    {{- if .values.basePersistence }}
    - { name: base, mountPath: /var/lib/drover-base }
    {{- end }}
  resources: {{- toYaml .root.Values.snapshots.resources | nindent 4 }}
{{- end }}
{{- end }}

{{/* The container that trims the feed. Takes the root context. */}}
{{- define "drover.retainContainer" -}}
- name: retain
  args: [snapshot, retain, "--interval={{ .Values.config.snapshots.every | default "24h" }}", --datadir=/var/lib/drover/snapshots, --metrics-host=0.0.0.0, --metrics-port=8557]
  ports: [{ name: job-metrics, containerPort: 8557 }]
  {{- include "drover.container" . | nindent 2 }}
  resources: {{- toYaml .Values.snapshots.resources | nindent 4 }}
{{- end }}
