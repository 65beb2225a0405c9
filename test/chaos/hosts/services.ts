/** Kafka and etcd as production runs them, on simulated hosts: one broker and one member on each, with default timeouts. */
import type { ChildProcess } from 'node:child_process'
import { join } from 'node:path'
import { KafkaBroker } from '#test/support/kafka-broker.ts'
import { postText } from '#test/support/post-text.ts'
import { ETCD } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import type { Host } from './host.ts'

/** A host behind NAT must map each of these ports to itself. */
export const SERVICE_PORTS = { kafka: 9092, kafkaController: 9093, etcd: 2379, etcdPeer: 2380 } as const
/** As the production guide recommends. */
export const BROKER_SETTINGS = {
  'broker.session.timeout.ms': '3000',
  'broker.heartbeat.interval.ms': '500',
  'replica.lag.time.max.ms': '5000',
}
const START_MS = 60_000
const STATUS_MS = 2_000

/**
 * Starts a broker on each host, and returns them in that order. Each is also a KRaft controller, and logs to
 * `kafka/kafka.log` in its host's directory.
 */
export async function startKafka(
  hosts: readonly Host[],
  settings: Readonly<Record<string, string>> = {},
): Promise<KafkaBroker[]> {
  const { kafka: port, kafkaController: controllerPort } = SERVICE_PORTS
  const endpoints = hosts.map((host, i) => ({ id: i + 1, port, controllerPort, host }))
  const majority = String(Math.floor(hosts.length / 2) + 1)
  const production = {
    'default.replication.factor': String(hosts.length),
    'min.insync.replicas': majority,
    'transaction.state.log.min.isr': majority,
    'broker.session.timeout.ms': '9000',
    'broker.heartbeat.interval.ms': '2000',
  }
  const brokers = endpoints.map((endpoint) => {
    const advertised = `PLAINTEXT://${endpoint.host.name}:${port},CONTROLLER://${endpoint.host.name}:${controllerPort}`
    return new KafkaBroker(join(endpoint.host.dir, 'kafka'), endpoint, endpoints, {
      settings: { ...production, 'advertised.listeners': advertised, ...settings },
    })
  })
  await Promise.all(brokers.map((broker) => broker.start()))
  return brokers
}

/** Starts an etcd member on each host, and returns them in that order once they have a leader. */
export async function startEtcd(hosts: readonly Host[]): Promise<EtcdMember[]> {
  const members = hosts.map((host) => new EtcdMember(host, hosts))
  for (const member of members) member.start()
  await etcdLeader(members)
  return members
}

/** Waits for a member that says that it leads. */
export function etcdLeader(members: readonly EtcdMember[]): Promise<EtcdMember> {
  return waitFor('a leader of etcd', START_MS, async () => {
    const statuses = await Promise.all(members.map((member) => member.status().catch(() => undefined)))
    return members[statuses.findIndex((status) => status !== undefined && status.leader === status.id)]
  })
}

/** A member of etcd. It logs to `etcd.log` in its host's directory. */
export class EtcdMember {
  readonly host: Host
  /** The client URL, for processes on the hosts. */
  readonly url: string
  readonly #all: readonly Host[]
  #child: ChildProcess | undefined

  constructor(host: Host, all: readonly Host[]) {
    this.host = host
    this.url = `http://${host.name}:${SERVICE_PORTS.etcd}`
    this.#all = all
  }

  /** Starts the process, with the data of its last run. */
  start(): void {
    const peerUrl = ({ name }: Host): string => `http://${name}:${SERVICE_PORTS.etcdPeer}`
    const flags = {
      name: this.host.name,
      'data-dir': 'etcd',
      'initial-cluster': this.#all.map((host) => `${host.name}=${peerUrl(host)}`).join(),
      'listen-peer-urls': `http://0.0.0.0:${SERVICE_PORTS.etcdPeer}`,
      'initial-advertise-peer-urls': peerUrl(this.host),
      'listen-client-urls': `http://0.0.0.0:${SERVICE_PORTS.etcd}`,
      'advertise-client-urls': this.url,
      'log-level': 'error',
    }
    const words = Object.entries(flags).map(([flag, value]) => `--${flag}=${value}`)
    this.#child = this.host.spawn([ETCD, ...words], { log: join(this.host.dir, 'etcd.log') })
  }

  signal(signal: NodeJS.Signals): void {
    this.#child?.kill(signal)
  }

  /** Returns the IDs of this member and of its leader. */
  async status(): Promise<{ readonly id: string; readonly leader: string | undefined }> {
    const { header, leader } = JSON.parse(await this.#post('status', {}))
    return { id: header.member_id, leader }
  }

  /** Makes another member the leader. This member must be the leader. */
  async transferTo(other: EtcdMember): Promise<void> {
    await this.#post('transfer-leadership', { targetID: (await other.status()).id })
  }

  #post(action: string, body: object): Promise<string> {
    const url = `http://${this.host.address}:${SERVICE_PORTS.etcd}/v3/maintenance/${action}`
    return postText(url, JSON.stringify(body), { signal: AbortSignal.timeout(STATUS_MS) })
  }
}
