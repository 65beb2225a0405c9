/** A Kubernetes cluster of one node, with Kafka, etcd and S3 under the names that the guide uses. */
import { spawn } from 'node:child_process'
import { existsSync, globSync, linkSync, mkdirSync, writeFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { startControlPlane } from '#test/e2e/deploy/api-server.ts'
import { KafkaBroker } from '#test/support/kafka-broker.ts'
import { ETCD, METRICS_SERVER, VERSITYGW } from '#test/support/prerequisites.ts'
import { ADDRESS, sh, startDaemon } from './namespaces.ts'
import { until } from './steps.ts'

const POD_NETWORK = '10.244.0.0/24'
const VOLUMES = 16
const IDLE_MS = 30_000
const METRICS_PORT = 4443
const SIGTERM_CODE = 143
const S3 = { AWS_ACCESS_KEY_ID: 'tests', AWS_SECRET_ACCESS_KEY: 'not-a-secret', AWS_REGION: 'us-east-1' }
export const S3_ENDPOINT = 'http://s3-0.s3:9000'

const KUBELET = {
  apiVersion: 'kubelet.config.k8s.io/v1beta1',
  kind: 'KubeletConfiguration',
  containerRuntimeEndpoint: 'unix:///run/containerd/containerd.sock',
  clusterDNS: [ADDRESS],
  clusterDomain: 'cluster.local',
  resolvConf: '',
  failSwapOn: false,
  // The memory and the disk are those of the whole machine.
  evictionHard: { 'memory.available': '0%', 'nodefs.available': '0%', 'imagefs.available': '0%' },
  imageGCHighThresholdPercent: 100,
  imageGCLowThresholdPercent: 99,
  localStorageCapacityIsolation: false,
  makeIPTablesUtilChains: false,
  // These two are needed without CAP_SYS_RESOURCE.
  oomScoreAdj: 0,
  featureGates: { KubeletInUserNamespace: true },
  authentication: { anonymous: { enabled: true }, webhook: { enabled: false } },
  authorization: { mode: 'AlwaysAllow' },
}

/** Starts everything, and resolves when pods can run. */
export async function startNode(images: string): Promise<void> {
  const broker = { id: 1, port: 9092, controllerPort: 9093, host: { name: ADDRESS, command: asItIs } }
  const kafka = new KafkaBroker(resolve('kafka'), broker, [broker], {}).start()
  const imported = until(`for name in pause drover; do ctr -n k8s.io images import ${images}/$name.tar; done`)
  // To save CPU time, Kubernetes shares this etcd.
  const etcd = `http://${ADDRESS}:2379`
  startDaemon(ETCD, '--unsafe-no-fsync', `--listen-client-urls=${etcd}`, `--advertise-client-urls=${etcd}`)
  const { kubeconfig } = await startControlPlane(process.cwd(), [etcd])
  process.env['KUBECONFIG'] = kubeconfig
  const access = `--kubeconfig=${kubeconfig}`
  const ipam = { type: 'host-local', subnet: POD_NETWORK, routes: [{ dst: '0.0.0.0/0' }] }
  writeJson('/run/cni/pods.conflist', { cniVersion: '0.4.0', name: 'pods', plugins: [{ type: 'ptp', ipam }] })
  writeJson('kubelet.json', KUBELET)
  writeFileSync('Corefile', corefileOf(kubeconfig))
  startDaemon('coredns')
  startDaemon('kube-scheduler', access, '--leader-elect=false', '--secure-port=0')
  startDaemon('kubelet', access, '--config=kubelet.json', `--node-ip=${ADDRESS}`)
  // With zeros, it leaves the machine's settings alone.
  const zeros =
    'oom-score-adj conntrack-max-per-core conntrack-tcp-timeout-established conntrack-tcp-timeout-close-wait'
  const proxy = ['--proxy-mode=nftables', `--cluster-cidr=${POD_NETWORK}`]
  startDaemon('kube-proxy', access, ...proxy, ...zeros.split(' ').map((flag) => `--${flag}=0`))
  writeJson('objects.json', { apiVersion: 'v1', kind: 'List', items: objects() })
  await sh('kubectl create -f objects.json')
  await Promise.all([kafka, imported, until('kubectl wait --for=condition=Ready node/node1')])
}

/** Starts metrics-server beside the kubelet, unless it runs already, and resolves when the API server offers its metrics. */
export async function startMetricsServer(): Promise<void> {
  if (existsSync('metrics-server.json')) return

  // Let the pods become idle, because an autoscaler acts on its first sample without a stabilization window.
  await sleep(IDLE_MS)

  const access = ['kubeconfig', 'authentication-kubeconfig', 'authorization-kubeconfig']
  startDaemon(
    METRICS_SERVER,
    ...access.map((flag) => `--${flag}=${process.env['KUBECONFIG']}`),
    '--authentication-skip-lookup',
    '--kubelet-insecure-tls',
    '--kubelet-preferred-address-types=InternalIP',
    '--metric-resolution=15s',
    '--cert-dir=metrics-server',
    `--secure-port=${METRICS_PORT}`,
  )

  const metadata = { name: 'metrics-server', namespace: 'kube-system' }
  const items = [
    {
      apiVersion: 'v1',
      kind: 'Service',
      metadata,
      spec: { type: 'ExternalName', externalName: 'localhost' },
    },
    {
      apiVersion: 'apiregistration.k8s.io/v1',
      kind: 'APIService',
      metadata: { name: 'v1beta1.metrics.k8s.io' },
      spec: {
        service: { ...metadata, port: METRICS_PORT },
        group: 'metrics.k8s.io',
        version: 'v1beta1',
        insecureSkipTLSVerify: true,
        groupPriorityMinimum: 100,
        versionPriority: 100,
      },
    },
  ]
  writeJson('metrics-server.json', { apiVersion: 'v1', kind: 'List', items })
  await sh('kubectl create -f metrics-server.json')
  await until('kubectl top pods')
}

/** Starts S3 with the bucket `backups`, and returns its process. */
export function startS3() {
  mkdirSync('s3/backups', { recursive: true })
  const keys = ['--access', S3.AWS_ACCESS_KEY_ID, '--secret', S3.AWS_SECRET_ACCESS_KEY]
  return startDaemon(VERSITYGW, ...keys, '--quiet', '--port', `${ADDRESS}:9000`, 'posix', resolve('s3'))
}

/**
 * Watches all pods but the chart's hook, and keeps their logs, which the kubelet deletes with them.
 *
 * @returns a set that gets a line for each container that has been restarted or has exited with an error
 */
export function watchCrashes(): Set<string> {
  const crashes = new Set<string>()
  const args = ['get', '--raw', '/api/v1/namespaces/default/pods?watch=1&timeoutSeconds=3600']
  const watch = spawn('kubectl', args, { stdio: ['ignore', 'pipe', 'inherit'] })
  watch.once('exit', () => crashes.add('the watch of the pods has ended'))
  createInterface(watch.stdout).on('line', (line) => {
    const { metadata, status } = JSON.parse(line).object
    for (const { name, restartCount, state } of status.containerStatuses ?? []) {
      const code = state.terminated?.exitCode
      // The kubelet's SIGTERM may reach a replica that has drained and is already exiting.
      const isStopped = code === SIGTERM_CODE && metadata.deletionTimestamp !== undefined
      if (name !== 'check' && (restartCount > 0 || (code > 0 && !isStopped)))
        crashes.add(`${name} in ${metadata.name} has crashed: ${restartCount} restarts, exit code ${code}`)
    }
    for (const file of globSync('*/*/*.log', { cwd: 'var/log/pods' })) {
      const kept = `logs/${file.replaceAll('/', '.')}`
      if (!existsSync(kept) && existsSync(`var/log/pods/${file}`)) linkSync(`var/log/pods/${file}`, kept)
    }
  })
  return crashes
}

function corefileOf(kubeconfig: string): string {
  const names = ['geth', 'kafka', 'etcd', 's3'].flatMap((service) =>
    [0, 1, 2].map((ordinal) => `${service}-${ordinal}.${service}.default.svc.cluster.local`),
  )
  // The times are kubeadm's.
  return `.:53 {
    bind ${ADDRESS}
    hosts {
      ${ADDRESS} ${names.join(' ')}
      fallthrough
    }
    kubernetes cluster.local {
      kubeconfig ${kubeconfig} test
      ttl 30
    }
    cache 30
  }\n`
}

function objects(): object[] {
  const annotations = { 'storageclass.kubernetes.io/is-default-class': 'true' }
  const anyNode = { matchExpressions: [{ key: 'kubernetes.io/hostname', operator: 'Exists' }] }
  const volumes = Array.from({ length: VOLUMES }, (_, n) => {
    mkdirSync(`volumes/${n}`, { recursive: true })
    mkdirSync(`volumes/${n}/lost+found`, { mode: 0o700 }) // as on a new ext4 volume
    const spec = {
      capacity: { storage: '1Ti' },
      accessModes: ['ReadWriteOnce'],
      storageClassName: 'nvme',
      local: { path: resolve(`volumes/${n}`) },
      nodeAffinity: { required: { nodeSelectorTerms: [anyNode] } },
    }
    return { apiVersion: 'v1', kind: 'PersistentVolume', metadata: { name: `volume-${n}` }, spec }
  })
  return [
    { apiVersion: 'v1', kind: 'Secret', metadata: { name: 's3-credentials' }, stringData: S3 },
    {
      apiVersion: 'storage.k8s.io/v1',
      kind: 'StorageClass',
      metadata: { name: 'nvme', annotations },
      provisioner: 'kubernetes.io/no-provisioner',
    },
    ...volumes,
  ]
}

function asItIs(words: readonly string[]) {
  return words as [string, ...string[]]
}

function writeJson(path: string, value: object): void {
  writeFileSync(path, JSON.stringify(value))
}
