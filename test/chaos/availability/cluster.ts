/**
 * The cluster of the availability rig, and what a fault can do to it. Three simulated machines each run `drover run` from
 * one cluster file, with a secret and TLS. All have a gateway, and two also have geth, a master and, in the gateway's process, a replica. HAProxy has
 * the guide's configuration, once for the gateways and once for the two geth.
 */
import type { ChildProcess } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, readlinkSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { stringify } from 'yaml'
import { compileCacheDir } from '#base/io/node/disk/private-temp-dir.ts'
import { tryReadText } from '#base/io/node/memory/cgroup.ts'
import { Chain, CLIENT_WS_PORT } from '#test/chaos/hosts/chain.ts'
import type { RunResult } from '#test/chaos/hosts/host.ts'
import { HostNetwork } from '#test/chaos/hosts/network.ts'
import {
  BROKER_SETTINGS,
  type EtcdMember,
  SERVICE_PORTS,
  startEtcd,
  startKafka,
} from '#test/chaos/hosts/services.ts'
import { DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import type { DrivenClient } from '#test/e2e/geth/driven-client.ts'
import { makeAuthority } from '#test/support/certificates.ts'
import { DocsPage } from '#test/support/docs-page.ts'
import { commandLine } from '#test/support/drover-process.ts'
import type { KafkaBroker } from '#test/support/kafka-broker.ts'
import { scaled } from '#test/support/wait.ts'
import type { Stack } from '#test/chaos/chaos.ts'
import type { Endpoint } from './callers.ts'
import { type Impairment, type Machine, MACHINES, NODE_MACHINES } from './judge.ts'

export const BLOCK_MS = 1_500
const CHAIN = { blockTimeMs: BLOCK_MS, finalizedBehind: 16, reorgDepths: [1, 2, 3, 5], isRealTime: true }
const HTTP_PORTS = { gateway: 8545, admin: 8611, replica: 8555, master: 8640 }
const NODES_PORTS = { http: 9545, webSocket: 9546 }
const WALLETS = 2
const PROBE_MS = 1_000
const POLL_MS = 200
const STEP_MS = 40_000
/** Where a connection's preamble has the length and the name of its service. */
const SERVICE_OFFSET = 6
/**
 * Runs first in each child of `drover run`: waits while the role is kept from starting, and then records the process ID.
 * A gateway, and any process while it starts, also gets a larger share of the CPU where Linux allows it. Callers may wait for
 * a restart, which takes several times as long if it competes with all three machines. An executor that is kept down
 * crashes instead of replying. A replica runs in its gateway's process, so files make its threads wait, crash or pause.
 */
const PRELOAD = `const fs = require('node:fs')
const role = process.argv[2]
const waitWhile = (file) => {
  while (fs.existsSync(file)) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100)
}
if (/^(gateway|master|feed)$/.test(role) && require('node:worker_threads').isMainThread) {
  waitWhile(role + '.down')
  fs.writeFileSync(role + '.pid', String(process.pid))
  const setNice = (nice) => fs.writeFile('/proc/self/autogroup', nice, () => {})
  setNice('-10')
  if (role !== 'gateway') setTimeout(setNice, 10000, '0').unref()
}
const { threadName } = require('node:worker_threads')
if (threadName === 'replica') {
  waitWhile('replica.down')
  fs.rmSync('replica.crash', { force: true })
  setInterval(() => {
    if (!fs.existsSync('replica.crash')) return
    fs.rmSync('replica.crash')
    throw new Error('an injected crash')
  }, 100).unref()
}
if (threadName === 'replica' || threadName === 'applier') setInterval(waitWhile, 100, 'replica.paused').unref()
const follower = require('node:worker_threads').workerData?.follower
if (follower) {
  const { postMessage } = follower
  follower.postMessage = (...args) => fs.existsSync('executor.down') ? process.exit(1) : postMessage.apply(follower, args)
}`

export type Role = 'gateway' | 'replica' | 'master' | 'feed'

export class Cluster {
  readonly stack: Stack
  /** Holds the cluster file, its secrets and the logs. */
  readonly dir: string
  readonly network: HostNetwork
  readonly chain: Chain
  /** The paths of the files. */
  readonly credentials: Readonly<Record<'secret' | 'cert' | 'key' | 'ca', string>>
  /** An impairment is listed once for each fault that causes it. */
  readonly impairments: Impairment[] = []
  broker: KafkaBroker | undefined
  etcd: EtcdMember | undefined
  /** The contents of the cluster file, for `writeFile`. */
  file: Record<string, unknown> = {}
  feedMachine: Machine = 'node1'
  /** How many commands have run under `drover maintain`. */
  maintenanceWindows = 0
  readonly #supervisors = new Map<Machine, ChildProcess>()

  private constructor(stack: Stack, dir: string, { network, chain }: Pick<Cluster, 'network' | 'chain'>) {
    this.stack = stack
    this.dir = dir
    this.network = network
    this.chain = chain
    this.credentials = { ...makeAuthority(dir, 'ca').issue('member'), secret: join(dir, 'secret') }
  }

  /** Starts all processes, without waiting for Drover to be ready. `ends` stops them. */
  static async start(stack: Stack, dir: string, ends: AsyncDisposableStack): Promise<Cluster> {
    mkdirSync(dir, { recursive: true })
    const hosts = [...MACHINES, 'services', 'proxy'].map((name) => [name, {}])
    const network = ends.use(await HostNetwork.open(Object.fromEntries(hosts)))
    await network.label('control', SERVICE_OFFSET, Buffer.from('\x07control'))
    const nodes = NODE_MACHINES.map((name) => network.host(name))
    const chain = await Chain.start(network.host('router'), nodes, CHAIN)
    ends.defer(() => chain.network.stop())
    const cluster = new Cluster(stack, dir, { network, chain })
    if (stack === 'kafka') await cluster.#startServices()
    cluster.#configure()
    for (const name of MACHINES) cluster.run(name)
    cluster.#startProxy()
    return cluster
  }

  /** Returns HAProxy's address for either side, or that of one gateway. */
  endpoint(side: 'drover' | 'nodes' | Machine): Endpoint {
    const isDrover = side !== 'nodes'
    const { address } = this.network.host(side === 'drover' || side === 'nodes' ? 'proxy' : side)
    const first = WALLETS * ['drover', 'nodes', ...MACHINES].indexOf(side)
    return {
      url: `http://${address}:${isDrover ? HTTP_PORTS.gateway : NODES_PORTS.http}`,
      webSocketUrl: `ws://${address}:${isDrover ? HTTP_PORTS.gateway : NODES_PORTS.webSocket}`,
      isDrover,
      wallets: this.chain.senders.slice(first, first + WALLETS),
    }
  }

  url(machine: Machine, port: keyof typeof HTTP_PORTS): string {
    return `http://${this.network.host(machine).address}:${HTTP_PORTS[port]}`
  }

  node(machine: Machine): DrivenClient {
    return this.chain.network.clients[MACHINES.indexOf(machine)] as DrivenClient
  }

  log(machine: Machine): string {
    return tryReadText(join(this.dir, `${machine}.log`)) ?? ''
  }

  dataDir(machine: Machine): string {
    return join(this.network.host(machine).dir, 'drover')
  }

  writeFile(file = this.file): void {
    writeFileSync(join(this.dir, 'drover.yaml'), stringify(file))
  }

  /** Records impairments until the returned function is called. */
  impair(...impairments: readonly Impairment[]): () => void {
    this.impairments.push(...impairments)
    return () => {
      for (const one of impairments) this.impairments.splice(this.impairments.indexOf(one), 1)
    }
  }

  /** Starts `drover run`, from this checkout or from the directory of another release. */
  run(machine: Machine, release?: string): void {
    const options = {
      env: { ...this.#env(machine), NODE_OPTIONS: `--require ${join(this.dir, 'preload.cjs')}` },
      log: join(this.dir, `${machine}.log`),
    }
    this.#supervisors.set(
      machine,
      this.network.host(machine).spawn(this.#words(machine, ['run'], release), options),
    )
  }

  /** Stops `drover run`, as `systemctl stop` does. */
  async stop(machine: Machine): Promise<void> {
    const child = this.#supervisors.get(machine)
    if (child?.kill('SIGTERM'))
      await once(child, 'exit', { signal: AbortSignal.timeout(scaled(2 * STEP_MS)) })
  }

  /** Sends SIGHUP to `drover run`, and waits until it has logged the outcome. */
  async reload(machine: Machine): Promise<'reloaded' | 'rejected'> {
    const outcomes = (): string[] =>
      this.log(machine).match(/(reloaded|cannot reload) the cluster file/g) ?? []
    const { length } = outcomes()
    this.#supervisors.get(machine)?.kill('SIGHUP')
    await until(`${machine} to reload`, () => outcomes().length > length, 2 * STEP_MS)
    return outcomes()[length]?.startsWith('reloaded') ? 'reloaded' : 'rejected'
  }

  command(machine: Machine, ...args: readonly string[]): Promise<RunResult> {
    return this.network
      .host(machine)
      .run(this.#words(machine, args), { env: this.#env(machine), timeoutMs: scaled(3 * STEP_MS) })
  }

  /** Returns the ID of a role's process, or undefined if it is not running. */
  pid(machine: Machine, role: Role): number | undefined {
    const host = this.network.host(machine)
    const pid = Number(tryReadText(join(host.dir, `${role}.pid`)))
    try {
      return readlinkSync(`/proc/${pid}/ns/net`) === readlinkSync(`/proc/${host.pid}/ns/net`)
        ? pid
        : undefined
    } catch {
      return undefined // it has exited
    }
  }

  /** Signals a role's process if it is running, and waits for the exit that the signal causes. */
  async signal(machine: Machine, role: Role, signal: NodeJS.Signals): Promise<void> {
    if (role === 'replica') return this.#signalReplica(machine, signal)

    const pid = this.pid(machine, role)
    if (pid === undefined) return
    process.kill(pid, signal)
    if (signal === 'SIGSTOP' || signal === 'SIGCONT') return
    await until(`the ${role} on ${machine} to exit`, () => this.pid(machine, role) !== pid)
  }

  /** Keeps a role from starting until the returned function is called. */
  keepDown(machine: Machine, role: Role | 'executor'): () => void {
    const file = join(this.network.host(machine).dir, `${role}.down`)
    writeFileSync(file, '')
    return () => rmSync(file, { force: true })
  }

  async responds(machine: Machine, role: Exclude<Role, 'feed'>, path: '/ready' | '/live'): Promise<boolean> {
    return (await get(`${this.url(machine, role)}${path}`)) !== undefined
  }

  /** Lists the members that fail `/ready`. */
  async unready(): Promise<string[]> {
    const probes = MACHINES.flatMap((name) =>
      rolesOn(name).map(async (role) =>
        (await this.responds(name, role, '/ready')) ? [] : `${name}-${role}`,
      ),
    )
    return (await Promise.all(probes)).flat()
  }

  /** Finds the machines of the coordinator and of the leading master, according to the first gateway that knows each. */
  async leaders(): Promise<Record<'coordinator' | 'master', Machine | undefined>> {
    const pages = await Promise.all(MACHINES.map((name) => get(`${this.url(name, 'admin')}/status`)))
    const statuses = pages.map((page) => JSON.parse(page ?? '{}'))
    // A member's ID begins with the name of its machine.
    const machineOf = (ids: (string | undefined)[]) =>
      MACHINES.find((name) => ids.find(Boolean)?.startsWith(name))
    return {
      coordinator: machineOf(statuses.map(({ group }) => group?.coordinator)),
      master: machineOf(statuses.map(({ leader }) => leader)),
    }
  }

  /** Pauses, resumes or crashes a replica's own threads, and leaves the gateway in its process running. */
  async #signalReplica(machine: Machine, signal: NodeJS.Signals): Promise<void> {
    const fileOf = (kind: string): string => join(this.network.host(machine).dir, `replica.${kind}`)
    if (signal === 'SIGCONT') return rmSync(fileOf('paused'), { force: true })
    if (signal === 'SIGSTOP') return writeFileSync(fileOf('paused'), '')

    writeFileSync(fileOf('crash'), '')
    await until(
      `the replica on ${machine} to stop`,
      async () => !(await this.responds(machine, 'replica', '/live')),
    )
  }

  async #startServices(): Promise<void> {
    const host = this.network.host('services')
    // The test's own process reads the feed too, and cannot resolve the hosts' names.
    const listeners = `PLAINTEXT://${host.address}:${SERVICE_PORTS.kafka},CONTROLLER://${host.name}:${SERVICE_PORTS.kafkaController}`
    this.etcd = (await startEtcd([host]))[0]
    this.broker = (await startKafka([host], { ...BROKER_SETTINGS, 'advertised.listeners': listeners }))[0]
  }

  #configure(): void {
    writeFileSync(join(this.dir, 'preload.cjs'), PRELOAD)
    const { secret, ...tls } = this.credentials
    writeFileSync(secret, randomBytes(32).toString('hex'), { mode: 0o600 })
    const machines = MACHINES.map((name) => {
      const roles = rolesOn(name)
      const master = roles.includes('master') && { master: { client: this.node(name).node.ipc } }
      return [name, { address: name, roles, datadir: this.dataDir(name), ...master }]
    })
    this.file = {
      cluster: 'availability',
      chain: String(DEVNET_CHAIN_ID),
      secretFile: secret,
      tls,
      machines: Object.fromEntries(machines),
      feed: this.broker ? { kafka: [this.broker.address] } : { embedded: this.feedMachine },
      ...(this.etcd && { control: { etcd: [this.etcd.url] } }),
      replica: { host: '0.0.0.0' },
      gateway: { adminHost: '0.0.0.0', trustedProxies: [this.network.host('proxy').address] },
    }
    this.writeFile()
  }

  #startProxy(): void {
    const guide = new DocsPage('reference/proxies.md').blocksOf('haproxy').join('')
    const forNodes = Object.entries(NODES_PORTS).map(([kind, port]) => {
      const servers = NODE_MACHINES.map((name) => {
        const { http } = this.node(name).node.ports
        return `  server ${name} ${name}:${kind === 'http' ? http : CLIENT_WS_PORT} port ${http}\n`
      })
      return guide
        .replace(/^listen .*/m, `listen nodes-${kind}`)
        .replace(/bind .*/, `bind :${port}`)
        .replace('/ready', '/')
        .replace(/(^ +server .*\n)+/m, servers.join(''))
    })
    const path = join(this.dir, 'haproxy.cfg')
    writeFileSync(path, [guide, ...forNodes].join('\n'))
    this.network
      .host('proxy')
      .spawn(['haproxy', '-db', '-n', '2000', '-f', path], { log: join(this.dir, 'haproxy.log') })
  }

  /** systemd sets the first. The second spares each new host the compilation of the code. */
  #env(machine: Machine): Record<string, string> {
    return {
      CACHE_DIRECTORY: join(this.network.host(machine).dir, 'cache'),
      NODE_COMPILE_CACHE: compileCacheDir() ?? '',
    }
  }

  #words(machine: Machine, args: readonly string[], release?: string): string[] {
    const config = ['--config', join(this.dir, 'drover.yaml'), '--machine', machine]
    return [process.execPath, ...commandLine(args.toSpliced(1, 0, ...config), release)]
  }
}

export function rolesOn(machine: Machine): Exclude<Role, 'feed'>[] {
  return NODE_MACHINES.some((name) => name === machine) ? ['master', 'replica', 'gateway'] : ['gateway']
}

/**
 * Polls a condition, slowly enough to leave the CPU to the cluster.
 *
 * @throws on timeout
 */
export async function until(
  what: string,
  isTrue: () => boolean | Promise<boolean>,
  timeoutMs = STEP_MS,
): Promise<void> {
  for (const endMs = performance.now() + scaled(timeoutMs); !(await isTrue()); await sleep(POLL_MS))
    if (performance.now() > endMs) throw new Error(`timeout waiting for ${what}`)
}

/** Returns the body of a successful response, or undefined. */
export async function get(url: string): Promise<string | undefined> {
  try {
    const response = await fetch(url, { signal: AbortSignal.timeout(scaled(PROBE_MS)) })
    const body = await response.text()
    return response.ok ? body : undefined
  } catch {
    return undefined // the process is down or paused
  }
}
