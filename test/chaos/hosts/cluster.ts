/**
 * A cluster on simulated hosts, as an operator would deploy it: one cluster file with a secret and TLS, and `drover run`
 * on each host. All options have their defaults, except for open status ports and a shorter `--stale-after`.
 */
import type { ChildProcess } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { cpSync, existsSync, globSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { stringify } from 'yaml'
import type { ClusterStatus } from '#cluster/status/contract.ts'
import { DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import { makeAuthority } from '#test/support/certificates.ts'
import { commandLine } from '#test/support/drover-process.ts'
import type { KafkaBroker } from '#test/support/kafka-broker.ts'
import { waitFor } from '#test/support/wait.ts'
import { Chain, CLIENT_WS_PORT } from './chain.ts'
import { GIDS, SERVICES } from './cuts.ts'
import { hostsWith, type Layout, WEB_SOCKET_HOST } from './layout.ts'
import { HostNetwork } from './network.ts'
import {
  BROKER_SETTINGS,
  type EtcdMember,
  etcdLeader,
  SERVICE_PORTS,
  startEtcd,
  startKafka,
} from './services.ts'

export const STALE_AFTER_MS = 40_000
export const HTTP_PORTS = { gateway: 8545, admin: 8611, replica: 8555 }
/** Where a connection's preamble has the length and the name of its service. */
const SERVICE_OFFSET = 6
const COMMAND_MS = 30_000
const PAGE_MS = 5_000

/** The hosts that currently have a special part. */
export interface Cast {
  readonly coordinator: string
  /** The hosts of the other two gateways. */
  readonly followers: readonly [string, string]
  readonly leadingMaster: string
}

/** The fields of a gateway's `/status` that the scenario reads. */
interface GatewayStatus {
  readonly leader: string | null
  readonly group: { readonly coordinator: string | null }
  readonly replicas: readonly { readonly address: string; readonly routable: boolean }[]
}

export function findFaketime(): string | undefined {
  return globSync(['/usr/lib/*/faketime/libfaketimeMT.so.1', '/usr/lib*/faketime/libfaketimeMT.so.1'])[0]
}

export class HostCluster {
  readonly layout: Layout
  readonly network: HostNetwork
  readonly chain: Chain
  /** The hosts of the gateways. */
  readonly gateways: readonly string[]
  /** Holds the cluster file and the logs. */
  readonly #dir: string
  readonly #supervisors = new Map<string, ChildProcess>()
  #brokers: readonly KafkaBroker[] = []
  #etcd: readonly EtcdMember[] = []

  private constructor(
    layout: Layout,
    dir: string,
    { network, chain }: Pick<HostCluster, 'network' | 'chain'>,
  ) {
    this.layout = layout
    this.network = network
    this.chain = chain
    this.gateways = hostsWith(layout, 'gateway')
    this.#dir = dir
  }

  /** Starts all processes, without waiting for Drover to be ready. `ends` stops them. */
  static async start(layout: Layout, dir: string, ends: AsyncDisposableStack): Promise<HostCluster> {
    const network = ends.use(await HostNetwork.open(layout.hosts))
    for (const service of SERVICES)
      await network.label(service, SERVICE_OFFSET, Buffer.from([service.length, ...Buffer.from(service)]))
    const clients = hostsWith(layout, 'client').map((name) => network.host(name))
    const chain = await Chain.start(network.host('router'), clients)
    ends.defer(() => chain.network.stop())
    const cluster = new HostCluster(layout, dir, { network, chain })
    ends.defer(() => cluster.#keepLogs())
    if (layout.stack === 'kafka') {
      cluster.#etcd = await startEtcd(network.hosts)
      cluster.#brokers = await startKafka(network.hosts, BROKER_SETTINGS)
    }
    writeFileSync(join(dir, 'secret'), randomBytes(32).toString('hex'), { mode: 0o600 })
    makeAuthority(dir, 'ca').issue('member')
    writeFileSync(
      join(dir, 'set-gid.cjs'),
      `const gid = ${JSON.stringify(GIDS)}[process.argv[2]]\nif (gid && require('node:worker_threads').isMainThread) process.setgid(gid)\n`,
    )
    cluster.#writeFile({})
    cluster.resetClocks()
    for (const { name } of network.hosts) cluster.#run(name)
    return cluster
  }

  url(host: string, port: keyof typeof HTTP_PORTS): string {
    return `http://${this.network.host(host).address}:${HTTP_PORTS[port]}`
  }

  /** Returns a host on which `drover run` has exited by itself. */
  findExited(): string | undefined {
    return [...this.#supervisors].find(([, child]) => child.exitCode !== null)?.[0]
  }

  /** Kills a host's processes. Its geth survives, because after SIGKILL it would have to import the chain again. */
  async kill(host: string): Promise<void> {
    await this.network.host(host).kill(this.chain.network.clients.flatMap(({ node }) => node.pid ?? []))
  }

  /** Starts the processes of a killed host, all at once as after a reboot. */
  async boot(host: string): Promise<void> {
    const i = this.network.hosts.findIndex(({ name }) => name === host)
    this.#etcd[i]?.start()
    this.#run(host)
    await this.#brokers[i]?.start()
  }

  /**
   * Returns true while TCP waits to retransmit between members of etcd. They keep their connections through a partition,
   * so a path stays unusable for about as long again, and the next fault would in effect be a second one. A connection
   * to a host's former address does not count: it retransmits until TCP gives up, and etcd has opened another.
   */
  async isEtcdRetransmitting(): Promise<boolean> {
    const port = SERVICE_PORTS.etcdPeer
    const peers = this.#etcd.map(({ host }) => `dst ${host.address}`).join(' or ')
    const list = `ss --tcp --info --numeric state established '( sport = :${port} or dport = :${port} ) and ( ${peers} )'`
    const outputs = await Promise.all(this.#etcd.map(({ host }) => host.run(['sh', '-c', list])))
    return outputs.some(({ stdout }) => stdout.includes('backoff:'))
  }

  /** Kills the gateways' hosts, and boots them with further options for the gateways. */
  async reconfigure(gateway: object): Promise<void> {
    this.#writeFile(gateway)
    await Promise.all(this.gateways.map((host) => this.kill(host)))
    await Promise.all(this.gateways.map((host) => this.boot(host)))
  }

  /** Offsets the wall clock of Drover's processes on a host. They notice within a second. */
  setClock(host: string, offsetSeconds: number): void {
    const offset = `${offsetSeconds < 0 ? '-' : '+'}${String(Math.abs(offsetSeconds)).padStart(6, '0')}\n`
    const file = join(this.network.host(host).dir, 'clock')
    writeFileSync(file, offset, { flag: existsSync(file) ? 'r+' : 'w' }) // it must never be empty
  }

  resetClocks(): void {
    for (const { name } of this.network.hosts) this.setClock(name, 0)
  }

  /** Runs `drover status --json` on a host. Returns its error message if it printed no status. */
  async status(host: string): Promise<ClusterStatus | string> {
    const { stdout, stderr, code } = await this.#command(host, 'status', '--json')
    return stdout.startsWith('{')
      ? (JSON.parse(stdout) as ClusterStatus)
      : `exit code ${code}: ${stderr.trim()}`
  }

  async gatewayStatus(host: string): Promise<GatewayStatus> {
    const response = await fetch(`${this.url(host, 'admin')}/status`, {
      signal: AbortSignal.timeout(PAGE_MS),
    })
    return (await response.json()) as GatewayStatus
  }

  cast(): Promise<Cast> {
    return waitFor('a coordinator and a leading master', COMMAND_MS, async () => {
      const { group, leader } = await this.gatewayStatus(this.gateways[0] as string)
      // A member's ID begins with the name of its machine.
      const [coordinator, leadingMaster] = [group.coordinator, leader].map((id) => id?.split('-')[0])
      if (coordinator === undefined || leadingMaster === undefined) return undefined
      const followers = this.gateways.filter((host) => host !== coordinator) as [string, string]
      return { coordinator, followers, leadingMaster }
    })
  }

  /** Makes the member on `host` the leader of the control store. */
  async moveStoreLeader(host: string): Promise<void> {
    await waitFor(`${host} to lead the control store`, 2 * COMMAND_MS, async () => {
      const member = this.#etcd.find((each) => each.host.name === host)
      if (member !== undefined) {
        const leader = await etcdLeader(this.#etcd)
        if (leader !== member) await leader.transferTo(member)
        return leader === member || undefined
      }
      const { leader, members } = JSON.parse(
        (await this.#command(host, 'control', 'members', '--json')).stdout,
      ) as {
        leader: number
        members: { id: number; address: string }[]
      }
      const id = members.find(({ address }) => address.startsWith(`${host}:`))?.id
      return (
        id === leader ||
        (await this.#command(host, 'control', 'move-leader', String(id))).code === 0 ||
        undefined
      )
    })
  }

  #writeFile(gateway: object): void {
    const machines = Object.entries(this.layout.hosts).map(([name, { roles }]) => {
      const geth = this.chain.network.clients.find(
        ({ node }) => node.settings.host === this.network.host(name),
      )
      const client = name === WEB_SOCKET_HOST ? `ws://${name}:${CLIENT_WS_PORT}` : geth?.node.ipc
      const machine = {
        address: name,
        roles: roles.filter((role) => ['master', 'replica', 'gateway'].includes(role)),
        datadir: join(this.network.host(name).dir, 'drover'),
        ...(client && { master: { client } }),
      }
      return [name, machine]
    })
    const file = {
      cluster: 'hosts',
      chain: String(DEVNET_CHAIN_ID),
      secretFile: 'secret',
      tls: { cert: 'ca.member.pem', key: 'ca.member.key', ca: 'ca.pem' },
      machines: Object.fromEntries(machines),
      ...(this.layout.stack === 'kafka'
        ? {
            feed: { kafka: this.#brokers.map(({ address }) => address) },
            control: { etcd: this.#etcd.map(({ url }) => url) },
          }
        : { feed: { embedded: hostsWith(this.layout, 'feed')[0] } }),
      replica: { host: '0.0.0.0', staleAfter: `${STALE_AFTER_MS / 1_000}s`, minFreeDisk: '1GiB' },
      gateway: { adminHost: '0.0.0.0', ...gateway },
    }
    writeFileSync(join(this.#dir, 'drover.yaml'), stringify(file))
  }

  #run(name: string): void {
    const host = this.network.host(name)
    const env = {
      NODE_OPTIONS: `--require ${join(this.#dir, 'set-gid.cjs')}`,
      LD_PRELOAD: findFaketime() ?? '',
      FAKETIME_TIMESTAMP_FILE: join(host.dir, 'clock'),
      FAKETIME_CACHE_DURATION: '1',
      DONT_FAKE_MONOTONIC: '1',
    }
    const log = join(this.#dir, `${name}.log`)
    this.#supervisors.set(name, host.spawn(this.#words(name, ['run']), { env, log }))
  }

  #command(host: string, ...args: readonly string[]) {
    return this.network.host(host).run(this.#words(host, args), { timeoutMs: COMMAND_MS })
  }

  #words(host: string, args: readonly string[]): string[] {
    const config = ['--config', join(this.#dir, 'drover.yaml'), '--machine', host]
    return [process.execPath, ...commandLine([...args, ...config])]
  }

  #keepLogs(): void {
    for (const { name, dir } of this.network.hosts)
      for (const log of globSync(['etcd.log', 'kafka/kafka.log'], { cwd: dir }))
        cpSync(join(dir, log), join(this.#dir, `${name}-${log.split('/').at(-1)}`))
  }
}
