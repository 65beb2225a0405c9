/**
 * A cluster for Kubernetes 1.31 or newer, beside running execution clients and a Kafka. Each role is a StatefulSet,
 * because a process needs the same id after a restart. The overlay finds replicas, so `kubectl scale` adds one.
 */
import { ownRelease } from '#cli/shared/release.ts'
import { renderYaml } from '#tools/yaml.ts'
import { commandOf } from './command.ts'

export interface Workload {
  readonly role: string
  readonly pods: number
  readonly args: readonly string[]
  /** Of `/ready` and `/live`. */
  readonly probePort: number
  readonly memory: string
  /** Without it the data folder lasts as long as the pod. */
  readonly disk?: string
  readonly preStop?: object
}

/** The user of the image. */
const USER = 1000
/** A replica may catch up or wait for a master before it listens. */
const START_SECONDS_MAX = 3_600
const PROBE_SECONDS = 2
/** Not the volume's root, which may hold `lost+found`. */
const DATA = '/data/own'

const hostOf = (role: string, index: number): string => `drover-${role}-${index}.drover-${role}`
const CONTROL = [1, 2, 3].map((id) => `${hostOf('control', id)}:8670`)
const MEMBER = {
  id: '$(POD_NAME)',
  host: '0.0.0.0',
  'gossip-listen': '$(POD_IP):8600',
  join: [hostOf('master', 1), hostOf('master', 2), hostOf('gateway', 1)].map((host) => `${host}:8600`).join(),
}

export const WORKLOADS: readonly Workload[] = [
  {
    role: 'control',
    pods: CONTROL.length,
    args: commandOf('control serve', {
      'control-id': '$(POD_INDEX)',
      'control-datadir': DATA,
      'control-initial-cluster': CONTROL.map((address, i) => `${i + 1}=${address}`).join(),
      'control-listen': '0.0.0.0:8670',
      'control-host': '0.0.0.0',
      'control-port': '8680',
    }),
    probePort: 8680,
    memory: '256Mi',
    disk: '1Gi',
  },
  {
    role: 'master',
    pods: 2,
    args: commandOf('master', {
      ...MEMBER,
      client: 'ws://geth-$(POD_INDEX):8546',
      feed: '$(FEED)',
      datadir: DATA,
      port: '8640',
      link: '$(POD_IP):8641',
    }),
    probePort: 8640,
    memory: '1Gi',
    disk: '10Gi',
  },
  {
    role: 'replica',
    pods: 2,
    args: commandOf('replica', {
      ...MEMBER,
      datadir: DATA,
      port: '8555',
      link: '$(POD_IP):8556',
      'rpc-threads': '2',
    }),
    preStop: {
      exec: { command: ['node', '/opt/drover/bin/drover.mjs', ...commandOf('drain', { datadir: DATA })] },
    },
    probePort: 8555,
    memory: '4Gi',
    disk: '200Gi',
  },
  {
    role: 'gateway',
    pods: 3,
    args: commandOf('gateway', {
      ...MEMBER,
      port: '8545',
      'admin-host': '0.0.0.0',
      'admin-port': '8547',
      'group-listen': '$(POD_IP):8610',
      control: CONTROL.join(),
      'control-cache-dir': DATA,
    }),
    // The Service sends new connections for a moment after a pod is told to end.
    preStop: { sleep: { seconds: 5 } },
    probePort: 8545,
    memory: '512Mi',
  },
]

export function kubernetes(): string {
  const front = object('v1', 'Service', 'drover', {
    selector: labelsOf('gateway'),
    ports: [{ name: 'rpc', port: 8545 }],
  })
  const documents = [...WORKLOADS.flatMap(objectsOf), front].map((each) =>
    renderYaml(each, { aliasDuplicateObjects: false }),
  )
  return `# Written by tools/deploy.ts. docs/install.md says what to adapt.\n${documents.join('---\n')}`
}

function objectsOf(workload: Workload): object[] {
  const { role, pods, disk } = workload
  const name = `drover-${role}`
  const labels = labelsOf(role)
  const selector = { matchLabels: labels }
  const claim = { accessModes: ['ReadWriteOnce'], resources: { requests: { storage: disk } } }
  return [
    // Members must find each other before any of them is ready.
    object('v1', 'Service', name, { clusterIP: 'None', publishNotReadyAddresses: true, selector: labels }),
    object('policy/v1', 'PodDisruptionBudget', name, { maxUnavailable: 1, selector }),
    object('apps/v1', 'StatefulSet', name, {
      serviceName: name,
      replicas: pods,
      ordinals: { start: 1 },
      podManagementPolicy: 'Parallel',
      selector,
      template: { metadata: { labels }, spec: podOf(workload) },
      ...(disk !== undefined && { volumeClaimTemplates: [{ metadata: { name: 'data' }, spec: claim }] }),
    }),
  ]
}

function podOf(workload: Workload): object {
  const labelSelector = { matchLabels: labelsOf(workload.role) }
  return {
    // Each Service would become variables such as DROVER_PORT, and Drover reads those as options.
    enableServiceLinks: false,
    // Process 1 cannot kill itself, and Drover does that when a stop hangs.
    shareProcessNamespace: true,
    terminationGracePeriodSeconds: 60,
    automountServiceAccountToken: false,
    securityContext: {
      runAsNonRoot: true,
      runAsUser: USER,
      fsGroup: USER,
      seccompProfile: { type: 'RuntimeDefault' },
    },
    topologySpreadConstraints: [
      {
        maxSkew: 1,
        topologyKey: 'kubernetes.io/hostname',
        whenUnsatisfiable: 'ScheduleAnyway',
        labelSelector,
      },
    ],
    containers: [containerOf(workload)],
    volumes: (workload.disk === undefined ? ['tmp', 'data'] : ['tmp']).map((name) => ({
      name,
      emptyDir: {},
    })),
  }
}

function containerOf({ role, args, probePort: port, memory, preStop }: Workload): object {
  const fields = {
    POD_NAME: 'metadata.name',
    POD_IP: 'status.podIP',
    POD_INDEX: "metadata.labels['apps.kubernetes.io/pod-index']",
  }
  const probe = (path: string, seconds: number): object => ({
    httpGet: { path, port },
    periodSeconds: PROBE_SECONDS,
    failureThreshold: seconds / PROBE_SECONDS,
  })
  return {
    name: role,
    image: `drover:${ownRelease()}`,
    args,
    envFrom: [{ secretRef: { name: 'drover' } }],
    env: Object.entries(fields).map(([name, fieldPath]) => ({
      name,
      valueFrom: { fieldRef: { fieldPath } },
    })),
    startupProbe: probe('/live', START_SECONDS_MAX),
    livenessProbe: probe('/live', 60),
    readinessProbe: probe('/ready', 4),
    ...(preStop && { lifecycle: { preStop } }),
    resources: { requests: { memory }, limits: { memory } },
    securityContext: {
      allowPrivilegeEscalation: false,
      readOnlyRootFilesystem: true,
      capabilities: { drop: ['ALL'] },
    },
    volumeMounts: ['data', 'tmp'].map((name) => ({ name, mountPath: `/${name}` })),
  }
}

function labelsOf(role: string): object {
  return { 'app.kubernetes.io/name': 'drover', 'app.kubernetes.io/component': role }
}

function object(apiVersion: string, kind: string, name: string, spec: object): object {
  return { apiVersion, kind, metadata: { name }, spec }
}
