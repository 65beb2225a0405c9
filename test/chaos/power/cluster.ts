/**
 * A cluster whose machines can lose power: simulated hosts, each with its data on a `Disk` and a boot ID of its own.
 *
 * `node1` and `node2` each run geth, a master, a replica and a gateway. `broker` runs Kafka, in which case etcd is
 * on `node2`, or else the embedded feed and the third member of the control store.
 * geth's data is not on the disk, because a young geth loses all its state to SIGKILL anyway.
 */
import { randomBytes, randomUUID } from 'node:crypto'
import { appendFileSync, globSync, mkdirSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { stringify } from 'yaml'
import { compileCacheDir } from '#base/io/node/disk/private-temp-dir.ts'
import { tryReadText } from '#base/io/node/memory/cgroup.ts'
import { get } from '#test/chaos/availability/cluster.ts'
import { Chain, HOLDERS } from '#test/chaos/hosts/chain.ts'
import type { RunResult } from '#test/chaos/hosts/host.ts'
import type { Stack } from '#test/chaos/chaos.ts'
import { HostNetwork } from '#test/chaos/hosts/network.ts'
import { BROKER_SETTINGS, type EtcdMember, startEtcd, startKafka } from '#test/chaos/hosts/services.ts'
import { DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import type { DrivenClient } from '#test/e2e/geth/driven-client.ts'
import { commandLine } from '#test/support/drover-process.ts'
import type { KafkaBroker } from '#test/support/kafka-broker.ts'
import { scaled } from '#test/support/wait.ts'
import { type Machine, MACHINES, NODE_MACHINES, TRIE_MACHINE } from './cuts.ts'
import { Disk, type WriteBack } from './disk.ts'
import type { LogLine } from './judge.ts'

export const CHAIN = {
  blockTimeMs: 2_000,
  finalizedBehind: 4,
  reorgDepths: [1, 2],
  isRealTime: true,
}
/** A slow state sync takes several ranges, with pauses between them. */
const STATE_SYNCS = { fast: { holders: HOLDERS, dutyCycle: 100 }, slow: { holders: 16_000, dutyCycle: 25 } }
const HTTP_PORTS = { gateway: 8545, admin: 8611, replica: 8555, master: 8640 }
const TOPIC = `drover.power.${DEVNET_CHAIN_ID}.1`
const COMMAND_MS = 90_000

export interface ClusterOptions {
  readonly stack: Stack
  /** For the cluster file and the logs, which no cut affects. */
  readonly dir: string
  readonly stateSync: keyof typeof STATE_SYNCS
}

export class PowerCluster {
  readonly stack: Stack
  readonly chain: Chain
  /** The machines that run Drover. Each has a gateway. */
  readonly gateways: readonly Machine[]
  readonly #dir: string
  readonly #network: HostNetwork
  readonly #disks = new Map<Machine, Disk>()
  #kafka: KafkaBroker | undefined
  #etcd: EtcdMember | undefined
  #isKafkaUnsynced = false

  private constructor(stack: Stack, dir: string, parts: { network: HostNetwork; chain: Chain }) {
    this.stack = stack
    this.chain = parts.chain
    this.gateways = stack === 'kafka' ? NODE_MACHINES : [...NODE_MACHINES, 'broker']
    this.#dir = dir
    this.#network = parts.network
  }

  /** Starts all processes, without waiting for Drover to be ready. `ends` stops them. */
  static async start(
    { stack, dir, stateSync }: ClusterOptions,
    ends: AsyncDisposableStack,
  ): Promise<PowerCluster> {
    const { holders, dutyCycle } = STATE_SYNCS[stateSync]
    mkdirSync(dir, { recursive: true })
    const network = ends.use(await HostNetwork.open(Object.fromEntries(MACHINES.map((name) => [name, {}]))))
    const nodes = NODE_MACHINES.map((name) => network.host(name))
    const chain = await Chain.start(network.host('router'), nodes, { ...CHAIN, holders })
    ends.defer(() => chain.network.stop())
    const cluster = new PowerCluster(stack, dir, { network, chain })
    for (const name of MACHINES) {
      const host = network.host(name)
      const options = {
        image: join(host.dir, 'disk.img'),
        dir: join(host.dir, 'disk'),
        namespaceOf: host.pid,
      }
      cluster.#disks.set(name, ends.use(await Disk.create(options)))
      writeFileSync(join(host.dir, 'boot_id'), `${randomUUID()}\n`)
      await host.shell('mount --bind boot_id /proc/sys/kernel/random/boot_id')
    }
    ends.defer(() => cluster.kill(MACHINES))
    if (stack === 'kafka') await cluster.#startServices()
    mkdirSync(cluster.snapshotsDir)
    for (const name of MACHINES) await cluster.disk(name).sync()
    cluster.#writeFile(dutyCycle)
    for (const name of cluster.gateways) cluster.#run(name)
    return cluster
  }

  /** All machines reach it at this path, like a network file system. */
  get snapshotsDir(): string {
    return join(this.disk('storage').outsideDir, 'snapshots')
  }

  disk(machine: Machine): Disk {
    return this.#disks.get(machine) as Disk
  }

  /** Returns the path at which the test finds a machine's `datadir`. */
  dataDir(machine: Machine): string {
    return join(this.disk(machine).outsideDir, 'drover')
  }

  node(machine: Machine): DrivenClient | undefined {
    return this.chain.network.clients[MACHINES.indexOf(machine)]
  }

  url(machine: Machine, port: keyof typeof HTTP_PORTS): string {
    return `http://${this.#network.host(machine).address}:${HTTP_PORTS[port]}`
  }

  /** Reads a member's metrics. The function returns NaN for one that is missing, or if the member is down. */
  async metrics(machine: Machine, role: 'replica' | 'master'): Promise<(name: string) => number> {
    const page = (await get(`${this.url(machine, role)}/metrics`)) ?? ''
    return (name) => Number(new RegExp(`^drover_${role}_${name}(?:\\{.*\\})? (.*)$`, 'm').exec(page)?.[1])
  }

  /** Returns what all of Drover's processes have logged so far. */
  logLines(): LogLine[] {
    return this.gateways.flatMap((machine) =>
      (tryReadText(join(this.#dir, `${machine}.log`))?.match(/^\{.*\}$/gm) ?? []).map((text) => {
        const { time, process: member, message } = JSON.parse(text)
        return { atMs: Date.parse(time), member, message }
      }),
    )
  }

  command(machine: Machine, ...args: readonly string[]): Promise<RunResult> {
    const options = { env: this.#env(machine), timeoutMs: scaled(COMMAND_MS) }
    return this.#network.host(machine).run(this.#words(machine, args), options)
  }

  /** Makes Kafka acknowledge records without syncing them, or sync them again. */
  async setKafkaSync(mode: 'always' | 'never'): Promise<void> {
    if (this.#kafka === undefined || this.#isKafkaUnsynced === (mode === 'never')) return
    this.#isKafkaUnsynced = mode === 'never'
    const setting = `flush.messages=${mode === 'never' ? Number.MAX_SAFE_INTEGER : 1}`
    this.#kafka.command('kafka.admin.ConfigCommand', '--alter', '--topic', TOPIC, '--add-config', setting)
    await this.disk('broker').sync()
  }

  /** Kills all processes of some machines. Their nodes get no more blocks until they are released. */
  async kill(machines: readonly Machine[]): Promise<void> {
    for (const name of machines) this.node(name)?.hold()
    await Promise.all(machines.map((name) => this.#network.host(name).kill()))
    if (machines.includes('broker') && this.#kafka !== undefined) {
      const log = tryReadText(join(this.#network.host('broker').dir, 'kafka', 'kafka.log'))
      appendFileSync(join(this.#dir, 'kafka.log'), log ?? '')
    }
  }

  /** Cuts the power of some machines, and returns by how many bytes Kafka's topic has shrunk. */
  async cut(machines: readonly Machine[], writeBack?: WriteBack): Promise<number> {
    // A machine without power does not close its connections.
    const others = MACHINES.filter((name) => !machines.includes(name))
    await this.#network.drop(...machines.flatMap((from) => others.map((to) => ({ from, to }))))
    await this.kill(machines)
    const topicBytes = this.#topicBytes()
    await Promise.all(
      machines.map(async (name) => {
        await this.disk(name).cut(writeBack)
        await this.disk(name).mount()
        writeFileSync(join(this.#network.host(name).dir, 'boot_id'), `${randomUUID()}\n`)
      }),
    )
    return Math.max(0, topicBytes - this.#topicBytes())
  }

  /** Starts all processes of a machine at once. */
  async boot(machine: Machine): Promise<void> {
    await this.#network.heal()
    if (this.#etcd?.host.name === machine) this.#etcd.start()
    if (this.gateways.includes(machine)) this.#run(machine)
    if (machine === 'broker') await this.#kafka?.start()
    await this.node(machine)?.kill({ wipe: false })
  }

  #topicBytes(): number {
    const cwd = join(this.disk('broker').outsideDir, 'kafka', `${TOPIC}-0`)
    return globSync('*.log', { cwd }).reduce((sum, name) => sum + statSync(join(cwd, name)).size, 0)
  }

  async #startServices(): Promise<void> {
    const host = this.#network.host('node2')
    mkdirSync(join(this.disk('node2').outsideDir, 'etcd'), { mode: 0o700 })
    symlinkSync(join(this.disk('node2').dir, 'etcd'), join(host.dir, 'etcd'))
    const settings = { ...BROKER_SETTINGS, 'log.dirs': join(this.disk('broker').dir, 'kafka') }
    const [[etcd], [kafka]] = await Promise.all([
      startEtcd([host]),
      startKafka([this.#network.host('broker')], settings),
    ])
    this.#etcd = etcd
    this.#kafka = kafka
  }

  #writeFile(syncDutyCycle: number): void {
    writeFileSync(join(this.#dir, 'secret'), randomBytes(32).toString('hex'), { mode: 0o600 })
    const machines = this.gateways.map((name) => {
      const client = this.node(name)?.node.ipc
      const roles =
        client === undefined
          ? { roles: ['gateway'] }
          : {
              roles: ['master', 'replica', 'gateway'],
              master: { client, localProving: name === TRIE_MACHINE ? 'auto' : 'off' },
              replica: { trie: name === TRIE_MACHINE },
            }
      return [name, { address: name, datadir: join(this.disk(name).dir, 'drover'), ...roles }]
    })
    const snapshots = [this.snapshotsDir]
    const file = {
      cluster: 'power',
      chain: String(DEVNET_CHAIN_ID),
      secretFile: 'secret',
      machines: Object.fromEntries(machines),
      feed: this.#kafka ? { kafka: [this.#kafka.address] } : { embedded: 'broker' },
      ...(this.#etcd && { control: { etcd: [this.#etcd.url] } }),
      master: { snapshots, syncDutyCycle: 100 },
      replica: { snapshots, syncDutyCycle, host: '0.0.0.0' },
      gateway: { adminHost: '0.0.0.0' },
    }
    writeFileSync(join(this.#dir, 'drover.yaml'), stringify(file))
  }

  #run(machine: Machine): void {
    const options = { env: this.#env(machine), log: join(this.#dir, `${machine}.log`) }
    this.#network.host(machine).spawn(this.#words(machine, ['run']), options)
  }

  /** systemd sets the first two. The third spares each boot the compilation of the code. */
  #env(machine: Machine): Record<string, string> {
    return {
      STATE_DIRECTORY: join(this.disk(machine).dir, 'drover'),
      CACHE_DIRECTORY: join(this.disk(machine).dir, 'cache'),
      NODE_COMPILE_CACHE: compileCacheDir() ?? '',
    }
  }

  #words(machine: Machine, args: readonly string[]): string[] {
    const config = ['--config', join(this.#dir, 'drover.yaml'), '--machine', machine]
    return [process.execPath, ...commandLine([...args, ...config])]
  }
}
