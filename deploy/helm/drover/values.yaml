# The defaults of the Drover chart. docs/production/containers.md#helm explains how to install it.

image:
  # No registry has the image yet: build the Containerfile and push it to your own.
  repository: drover
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Allows an upgrade that interrupts the service. Pass it with --set for that one upgrade.
allowDowntime: false

# An existing Secret whose key `secret` is the cluster secret.
existingSecret: drover
# An existing Secret with tls.crt, tls.key and ca.crt, as cert-manager writes them. It enables mutual TLS between the pods.
existingTlsSecret: ""

# The cluster file (docs/reference/cluster-file.md), without `machines`. The chart adds the addresses, the secret and the certificates.
# ${POD_INDEX} is the pod's ordinal, and any other ${VARIABLE} comes from `env` or `envFrom`.
config:
  # The default is the release's name.
  cluster: ""
  chain: mainnet
  # Each pod has a volume of its own. Raise this to 8GiB if your storage class puts volumes on the disk of an Ethereum node.
  minFreeDisk: 128MiB
  feed:
    # Required, such as [kafka-0.kafka:9092, kafka-1.kafka:9092, kafka-2.kafka:9092].
    # A topic that you create yourself needs flush.messages=1, or a power cut loses acknowledged records.
    kafka: []
    # docs/reference/kafka.md covers credentials. For a client certificate, mount its Secret with extraVolumes, and set:
    # kafkaTls: true
    # kafkaCa: [/run/kafka/ca.crt, /run/kafka/tls.crt, /run/kafka/tls.key]
  control:
    # Required for more than one gateway, such as [http://etcd-0.etcd:2379, http://etcd-1.etcd:2379, http://etcd-2.etcd:2379].
    etcd: []
  master:
    # Each master needs an Ethereum node of its own, and not a Service that balances between several.
    client: ws://geth-${POD_INDEX}.geth:8546
  replica:
    # Drover would otherwise count the cores of the Kubernetes node.
    rpcThreads: 2
  gateway:
    # Lets a call that waits for its receipt see the next block.
    drainTimeout: 15s
  # snapshots: { url: s3://BUCKET/PREFIX, every: 24h, keep: 3 }

# For every pod, such as the credentials of Kafka or S3.
env: []
envFrom: []
extraVolumes: []
extraVolumeMounts: []
serviceAccountName: ""

# Each role also accepts nodeSelector, tolerations, affinity, topologySpreadConstraints, priorityClassName and podAnnotations,
# and extraVolumes and extraVolumeMounts of its own. A node's socket or JWT secret belongs in the master's only.
master:
  count: 2
  resources:
    requests: { cpu: "1", memory: 2Gi }
    limits: { memory: 2Gi }
  persistence: { size: 10Gi, storageClass: "" }

# The complete replicas. Unless there are dedicated gateways, each one's process is also a gateway.
replica:
  # Set this to null if an autoscaler of your own, such as KEDA, owns the number. An upgrade then leaves it alone.
  count: 2
  autoscaling:
    enabled: false
    minReplicas: 2
    maxReplicas: 6
    targetCPUUtilizationPercentage: 60
    # A new replica is busy while it copies the state, and is expensive to replace, so the number changes slowly.
    behavior:
      scaleUp: { stabilizationWindowSeconds: 120, policies: [{ type: Pods, value: 1, periodSeconds: 600 }] }
      scaleDown: { stabilizationWindowSeconds: 3600, policies: [{ type: Pods, value: 1, periodSeconds: 1800 }] }
  # There is no memory limit, because it would also limit the page cache, in which the store is read.
  resources:
    requests: { cpu: "2", memory: 4Gi }
  persistence: { size: 300Gi, storageClass: "" }
  # A second volume for the replica's snapshot, which may be slower. With a `dataSource`, a new pod serves from a clone at once:
  # { size: 300Gi, storageClass: gp3, dataSource: { apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: drover-base } }
  basePersistence: {}
  # Beside reth, one replica must run on its Kubernetes node and read the folder `db` there. On other nodes the folder is empty.
  # Also set config.replica.rethDatadir to /mnt/reth.
  # extraVolumes: [{ name: reth, hostPath: { path: /var/lib/reth/db, type: DirectoryOrCreate } }]
  # extraVolumeMounts: [{ name: reth, mountPath: /mnt/reth/db, readOnly: true }]

# Replicas without a volume, which start in seconds and fetch state from the complete ones.
onDemand:
  # As for `replica`, null leaves the number to an autoscaler of your own.
  count: 0
  autoscaling:
    enabled: false
    minReplicas: 1
    maxReplicas: 20
    targetCPUUtilizationPercentage: 60
    # A new pod is busy while it starts and fills its cache, which must not start the next one. A removed pod takes only its cache with it.
    behavior:
      scaleUp:
        stabilizationWindowSeconds: 30
        policies: [{ type: Percent, value: 100, periodSeconds: 60 }, { type: Pods, value: 4, periodSeconds: 60 }]
      scaleDown: { stabilizationWindowSeconds: 120, policies: [{ type: Percent, value: 50, periodSeconds: 60 }] }
  # The store is on the disk of the Kubernetes node.
  resources:
    requests: { cpu: "2", memory: 2Gi, ephemeral-storage: 8Gi }

# Dedicated gateways, which cost a network hop for each read. A gateway beside a replica takes only extraVolumes and
# extraVolumeMounts from here.
gateway:
  # `auto` is 0, or 3 if the release has dedicated gateways already. As for `replica`, null leaves the number to an autoscaler of your own.
  count: auto
  # Runs gateways in the replicas' pods even though there are dedicated ones. Set it for one upgrade before you remove or add those.
  inReplicas: false
  autoscaling:
    enabled: false
    minReplicas: 3
    maxReplicas: 12
    targetCPUUtilizationPercentage: 60
    # A removed gateway closes its WebSockets, so the number falls late. Each has left the group before the next one stops.
    behavior:
      scaleUp: { stabilizationWindowSeconds: 30, policies: [{ type: Percent, value: 100, periodSeconds: 60 }] }
      scaleDown: { stabilizationWindowSeconds: 600, policies: [{ type: Pods, value: 1, periodSeconds: 120 }] }
  # Request one core for each of config.gateway.rpcThreads.
  resources:
    requests: { cpu: "1", memory: 512Mi }
    limits: { memory: 1Gi }
  # For a few small files, with which a new pod rejoins its group while etcd is down.
  persistence: { size: 1Gi, storageClass: "" }

# Used only with config.snapshots. Snapshots are taken by a second container of each replica, and one more pod trims the
# feed after a test restore, which needs a volume as large as a replica's.
snapshots:
  # Takes them in one further replica instead, which serves nobody. It has the resources and the volume size of the others.
  dedicated: false
  resources:
    requests: { cpu: 100m, memory: 512Mi }

service:
  type: ClusterIP
  port: 8545
  annotations: {}

networkPolicy:
  enabled: true
  # The peers that may call the gateways. An empty list allows all.
  callers: []
  # The peers that may read /metrics. The same ports serve JSON-RPC without an API key.
  monitoring:
    - namespaceSelector:
        matchLabels: { kubernetes.io/metadata.name: monitoring }

serviceMonitor:
  # Needs the Prometheus Operator.
  enabled: false
  interval: 5s
  labels: {}
