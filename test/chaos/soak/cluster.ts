/**
 * The three machines of the production guide on simulated hosts, behind HAProxy, and what an operator does to them. The
 * cluster file is the one that `drover init` writes, with shorter intervals and smaller caches, so that hours do the work
 * of weeks.
 */
import type { ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import {
  appendFileSync,
  closeSync,
  fstatSync,
  openSync,
  readdirSync,
  readFileSync,
  readSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseDocument } from 'yaml'
import type { ClusterStatus } from '#cluster/status/contract.ts'
import { tryReadText } from '#base/io/node/memory/cgroup.ts'
import { directoryBytes, processUsage } from '#base/io/node/process/usage.ts'
import { Chain, type ChainOptions } from '#test/chaos/hosts/chain.ts'
import { HTTP_PORTS } from '#test/chaos/hosts/cluster.ts'
import type { Host } from '#test/chaos/hosts/host.ts'
import { counted } from '#test/chaos/hosts/judge.ts'
import type { Stack } from '#test/chaos/chaos.ts'
import { prepareMachines } from '#test/chaos/hosts/machines.ts'
import { HostNetwork } from '#test/chaos/hosts/network.ts'
import { BROKER_SETTINGS, SERVICE_PORTS, startEtcd, startKafka } from '#test/chaos/hosts/services.ts'
import { describeStatus, isWell } from '#test/chaos/hosts/trial.ts'
import { startHaproxy } from '#test/support/haproxy.ts'
import { GETH } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import type { ProcessSample } from './samples.ts'

const MACHINES = ['node1', 'node2', 'node3']
const WAIT_MS = 300_000
const STATUS_EVERY_MS = 2_000
/** Kafka frees disk space only in whole segments, and by default minutes after a trim. */
const SMALL_SEGMENTS = {
  'log.segment.bytes': String(4 * 2 ** 20),
  'log.retention.check.interval.ms': '10000',
  'log.segment.delete.delay.ms': '1000',
}
/** Besides any error, these log messages fail the run. */
const UNPLANNED = /^child process (exited|did not stop)/
/** A snapshot or a trim needs the feed, and is tried again after an embedded one has restarted. */
const JOB_WITHOUT_FEED = /"scheduled run failed".*"code":"(net\/unreachable|feed\/lost)"/

export interface ClusterOptions {
  readonly stack: Stack
  /** Receives the cluster file and the logs. */
  readonly dir: string
  readonly snapshotEveryMs: number
  /** Also the interval between trims. */
  readonly retentionMs: number
  readonly chain: ChainOptions
}

interface Machine {
  readonly host: Host
  /** Undefined while it is stopped on purpose. */
  supervisor: ChildProcess | undefined
  logBytesRead: number
}

export class ProductionCluster {
  readonly chain: Chain
  /** The load balancer. */
  url = ''
  /** What the logs have shown so far. */
  readonly counts = { snapshots: 0, trims: 0, rebases: 0, restores: 0 }
  readonly #options: ClusterOptions
  readonly #network: HostNetwork
  readonly #machines: ReadonlyMap<string, Machine>
  readonly #problems: string[] = []
  #env: Record<string, string> = {}
  #feedStart = 0
  #isFeedRestarting = false
  #lastStop = { fromMs: 0, toMs: 0 }

  private constructor(options: ClusterOptions, network: HostNetwork, chain: Chain) {
    this.chain = chain
    this.#options = options
    this.#network = network
    this.#machines = new Map(
      MACHINES.map((name) => [name, { host: network.host(name), supervisor: undefined, logBytesRead: 0 }]),
    )
  }

  /** Starts all processes, without waiting for Drover to be ready. `ends` stops them. */
  static async start(options: ClusterOptions, ends: AsyncDisposableStack): Promise<ProductionCluster> {
    // A machine has its own /etc, in which Java would not find its settings.
    const services = options.stack === 'kafka' ? ['services1', 'services2', 'services3'] : []
    const network = ends.use(
      await HostNetwork.open(Object.fromEntries([...MACHINES, ...services].map((name) => [name, {}]))),
    )
    const hostsOf = (names: readonly string[]): Host[] => names.map((name) => network.host(name))
    if (services.length > 0) {
      await startKafka(hostsOf(services), { ...BROKER_SETTINGS, ...SMALL_SEGMENTS })
      await startEtcd(hostsOf(services))
    }
    const chain = await Chain.start(network.host('router'), hostsOf(MACHINES.slice(0, 2)), options.chain)
    ends.defer(() => chain.network.stop())
    const cluster = new ProductionCluster(options, network, chain)
    const sockets = chain.network.clients.map(({ node }) => node.ipc)
    cluster.#env = await prepareMachines(hostsOf(MACHINES), sockets)
    await cluster.#writeFile(services)
    for (const name of MACHINES) cluster.#run(name)
    ends.defer(() => Promise.all(hostsOf(MACHINES).map((host) => host.kill())).then(() => {}))
    const gateways = MACHINES.map((name) => cluster.#urlOf(name, 'gateway'))
    cluster.url = ends.use(await startHaproxy(gateways, options.dir, { readyPath: '/ready' })).url
    return cluster
  }

  /** Returns true if `drover run` was shutting down on some machine at this `performance.now()`. */
  wasStopping(atMs: number): boolean {
    return atMs >= this.#lastStop.fromMs && atMs <= this.#lastStop.toMs
  }

  /** Restarts a machine's processes, as `systemctl restart drover` does. */
  async restart(name: string): Promise<void> {
    this.#scanLogs()
    this.#isFeedRestarting = this.#options.stack === 'built-in' && name === MACHINES[0]
    await this.#stop(name)
    this.#run(name)
    await this.waitUntilHealthy()
    this.#scanLogs()
    this.#isFeedRestarting = false
  }

  /** Stops a machine until the feed has been trimmed past its position, so that it must restore a snapshot. */
  async restartAfterTrim(name: string): Promise<void> {
    await this.#stop(name)
    const other = MACHINES.find((one) => one !== name) as string
    const metrics = await (await fetch(`${this.#urlOf(other, 'replica')}/metrics`)).text()
    const position = Number(/^drover_replica_feed_position\S* (\d+)/m.exec(metrics)?.[1])
    await this.#waitForLogs(`a trim past position ${position}`, () => this.#feedStart > position)
    const { restores } = this.counts
    this.#run(name)
    await this.#waitForLogs(`${name} to restore a snapshot`, () => this.counts.restores > restores)
    await this.waitUntilHealthy()
  }

  /** Restarts a machine's geth with the current release. */
  async upgradeNode(name: string): Promise<void> {
    const client = this.chain.network.clients[MACHINES.indexOf(name)]
    if (client === undefined) throw new Error(`${name} has no node`)
    client.node.settings = { ...client.node.settings, geth: GETH }
    await client.restart()
    const { height } = this.chain
    const hasCaughtUp = async () => Number(await client.node.rpc('eth_blockNumber')) > height || undefined
    await waitFor(`the node on ${name} to catch up`, WAIT_MS, hasCaughtUp)
    await this.waitUntilHealthy()
  }

  /** Waits for a new snapshot, and for a trim that drops records. */
  async waitForTrim(): Promise<void> {
    const { snapshots, trims } = this.counts
    await this.#waitForLogs(
      'a snapshot and a trim',
      () => this.counts.snapshots > snapshots && this.counts.trims > trims,
    )
  }

  /**
   * Waits until `drover status` finds every member at the head and every gateway serving. Its verdict stays a warning,
   * because the feed's retention is so short.
   */
  async waitUntilHealthy(): Promise<void> {
    let last = ''
    const exited = (): string | undefined =>
      [...this.#machines].find(([, { supervisor }]) => typeof supervisor?.exitCode === 'number')?.[0]
    const isHealthy = async (): Promise<true | undefined> => {
      await sleep(STATUS_EVERY_MS)
      if (exited() !== undefined) return true
      // The command takes a second of CPU, so it runs only if it may succeed.
      for (const url of MACHINES.flatMap((name) => [
        this.#urlOf(name, 'replica'),
        this.#urlOf(name, 'gateway'),
      ])) {
        last = `${url} is not ready`
        const response = await fetch(`${url}/ready`)
        last += `: ${await response.text()}`
        if (!response.ok) return undefined
      }
      const { stdout, stderr } = await this.#network
        .host('node3')
        .run(['drover', 'status', '--json'], { env: this.#env })
      last = stderr
      const status = JSON.parse(stdout) as ClusterStatus
      last = describeStatus(status)
      appendFileSync(join(this.#options.dir, 'status.log'), `${new Date().toISOString()} ${last}\n`)
      return isWell(status) || undefined
    }
    await waitFor('a healthy cluster', WAIT_MS, isHealthy).catch((error: Error) => {
      throw new Error(`${error.message}: ${last}`)
    })
    const name = exited()
    if (name !== undefined) throw new Error(`drover run has exited: see ${this.#logOf(name)}`)
  }

  /** Reads what the machines have logged since the last call, and returns what must not have happened. */
  readLogs(): string[] {
    this.#scanLogs()
    return counted(this.#problems.splice(0), (line) => line)
  }

  /** Measures each `drover run` with its children and theirs. */
  measureProcesses(): ProcessSample[] {
    const machineOf = new Map([...this.#machines].map(([name, { supervisor }]) => [supervisor?.pid, name]))
    return readdirSync('/proc')
      .map(Number)
      .filter(Number.isInteger)
      .flatMap((pid) => {
        const parent = parentOf(pid)
        const machine = machineOf.get(pid) ?? machineOf.get(parent) ?? machineOf.get(parentOf(parent))
        if (machine === undefined) return []
        const role = /^drover (snapshot \w+|\w+)/.exec(tryReadText(`/proc/${pid}/cmdline`) ?? '')?.[1]
        const usage = processUsage(pid)
        const descriptors = countDescriptors(pid)
        return role && usage && descriptors ? { machine, role, ...usage, descriptors } : []
      })
  }

  async measureDisk(): Promise<Record<string, number>> {
    const { hosts } = this.#network
    const everywhere = (...paths: string[]): string[] =>
      hosts.flatMap(({ dir }) => paths.map((path) => join(dir, path)))
    const owners = {
      replicas: everywhere('lib/drover/replica'),
      masters: everywhere('lib/drover/master'),
      feed: everywhere('kafka/data', 'lib/drover/feed'),
      'control store': everywhere('etcd', 'lib/drover/control'),
      snapshots: everywhere('mnt/snapshots', 'lib/drover/snapshots'),
      geth: [this.chain.network.net.dir],
      logs: [this.#options.dir],
    }
    const sizes: Record<string, number> = {}
    for (const [owner, paths] of Object.entries(owners))
      sizes[owner] = (await Promise.all(paths.map(directoryBytes))).reduce((sum, bytes) => sum + bytes)
    return sizes
  }

  async #writeFile(services: readonly string[]): Promise<void> {
    const first = this.#network.host('node1')
    const succeed = async (command: string): Promise<void> => {
      const { code, stderr } = await first.run(['sh', '-ec', command], { env: this.#env })
      if (code !== 0) throw new Error(`${command}: ${stderr}`)
    }
    const kafka = services.map((name) => `${name}:${SERVICE_PORTS.kafka}`)
    const etcd = services.map((name) => `http://${name}:${SERVICE_PORTS.etcd}`)
    await succeed(
      `drover init --cluster soak --machines ${MACHINES.join()} --client /var/lib/geth/geth.ipc --snapshots /mnt/snapshots ${services.length === 0 ? '' : `--kafka ${kafka.join()} --etcd ${etcd.join()}`}`,
    )
    const path = join(first.dir, 'etc/drover/drover.yaml')
    const file = parseDocument(readFileSync(path, 'utf8'))
    const { snapshotEveryMs, retentionMs } = this.#options
    const [every, retentionTime] = [snapshotEveryMs, retentionMs].map((ms) => `${Math.round(ms / 1_000)}s`)
    const changes = {
      snapshots: { every, retentionTime },
      replica: {
        host: '0.0.0.0',
        stateHistory: '1000,32GB',
        cacheSize: '4MiB',
      },
    }
    for (const [section, keys] of Object.entries(changes))
      for (const [key, value] of Object.entries(keys)) file.setIn([section, key], value)
    for (const copy of [path, join(this.#options.dir, 'drover.yaml')]) writeFileSync(copy, String(file))
    await succeed(
      MACHINES.slice(1)
        .map((name) => `scp -rp /etc/drover ${name}:/etc`)
        .join('\n'),
    )
  }

  #run(name: string): void {
    const machine = this.#machines.get(name) as Machine
    const child = machine.host.spawn(['drover', 'run'], { env: this.#env, log: this.#logOf(name) })
    machine.supervisor = child
    child.once('exit', (code, signal) => {
      if (code !== 0 || machine.supervisor === child)
        this.#problems.push(`drover run on ${name} exited with ${signal ?? code}`)
    })
  }

  async #stop(name: string): Promise<void> {
    const machine = this.#machines.get(name) as Machine
    const child = machine.supervisor as ChildProcess
    machine.supervisor = undefined
    this.#lastStop = { fromMs: performance.now(), toMs: Infinity }
    child.kill('SIGTERM')
    await once(child, 'exit', { signal: AbortSignal.timeout(WAIT_MS) })
    this.#lastStop.toMs = performance.now()
  }

  async #waitForLogs(what: string, hasHappened: () => boolean): Promise<void> {
    await waitFor(what, WAIT_MS + 10 * this.#options.retentionMs, async () => {
      await sleep(1_000)
      this.#scanLogs()
      return hasHappened() || undefined
    })
  }

  #scanLogs(): void {
    for (const [name, machine] of this.#machines) {
      const file = openSync(this.#logOf(name), 'r')
      const added = Buffer.alloc(fstatSync(file).size - machine.logBytesRead)
      readSync(file, added, { position: machine.logBytesRead })
      closeSync(file)
      const whole = added.subarray(0, added.lastIndexOf('\n') + 1)
      machine.logBytesRead += whole.length
      for (const line of whole.toString().split('\n')) {
        const [, level, message = ''] = /"level":"(\w+)","message":"(.*?)"/.exec(line) ?? []
        if (this.#isFeedRestarting && JOB_WITHOUT_FEED.test(line)) continue
        if (level === 'error' || UNPLANNED.test(message)) this.#problems.push(`${name} logged ${line}`)
        if (/^created (and verified )?snapshot/.test(message)) this.counts.snapshots++
        if (message.startsWith('rebased store')) this.counts.rebases++
        if (message.startsWith('feed has been trimmed past the stored position')) this.counts.restores++
        const [, feedStart] = /^trimmed [1-9]\d* records: the feed now starts at (\d+)/.exec(message) ?? []
        if (feedStart === undefined) continue
        this.counts.trims++
        this.#feedStart = Math.max(this.#feedStart, Number(feedStart))
      }
    }
  }

  #logOf(name: string): string {
    return join(this.#options.dir, `${name}.log`)
  }

  #urlOf(name: string, port: keyof typeof HTTP_PORTS): string {
    return `http://${this.#network.host(name).address}:${HTTP_PORTS[port]}`
  }
}

function parentOf(pid: number): number {
  return Number(/^PPid:\s+(\d+)/m.exec(tryReadText(`/proc/${pid}/status`) ?? '')?.[1])
}

/** Returns undefined if the process has exited. */
function countDescriptors(pid: number): number | undefined {
  try {
    return readdirSync(`/proc/${pid}/fd`).length
  } catch {
    return undefined
  }
}
