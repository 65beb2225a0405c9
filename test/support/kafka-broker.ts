/** Runs real Kafka brokers in KRaft mode as local processes, which a test can stop, kill and pause. */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { KAFKA_LIBS } from './prerequisites.ts'
import { freePort } from './free-port.ts'
import { waitFor } from './wait.ts'

const HEAP_MB = 256
const COMMAND_HEAP_MB = 64
const READY_MS = 90_000
const READY_LINE = 'Kafka Server started'
/** A Kafka cluster ID: 16 bytes in base64url. */
const CLUSTER_ID = 'ZHJvdmVyLXRlc3QtY2x1cw'
/** The registration of a killed broker must expire before it can restart. */
const SESSION_MS = 3_000
const LOG_SHOWN = 2_000

export interface BrokerOptions {
  /** Additional listeners. */
  readonly listeners?: readonly string[]
  /** An additional plaintext listener, which advertises the address of a proxy in front of it. */
  readonly proxied?: { readonly port: number; readonly advertised: string }
  /** Lines of server.properties that extend or replace the defaults. */
  readonly settings?: Readonly<Record<string, string>>
  /** Extra arguments for formatting the data directory, such as SCRAM users. */
  readonly format?: readonly string[]
}

interface BrokerAddress {
  readonly id: number
  readonly port: number
  readonly controllerPort: number
  /** A simulated host to run on (test/chaos/hosts/host.ts). Default: this machine, on loopback. */
  readonly host?: { readonly name: string; command(words: readonly string[]): [string, ...string[]] }
}

export class KafkaBroker {
  readonly address: string
  readonly #dir: string
  readonly #host: BrokerAddress['host']
  #child: ChildProcess | undefined

  constructor(dir: string, endpoint: BrokerAddress, all: readonly BrokerAddress[], options: BrokerOptions) {
    this.#dir = dir
    this.#host = endpoint.host
    process.once('exit', () => this.#child?.kill('SIGKILL')) // a test that dies or fails leaves no broker behind
    this.address = `${hostOf(endpoint)}:${endpoint.port}`
    mkdirSync(dir, { recursive: true })
    const settings = { ...settingsOf(dir, endpoint, all, options), ...options.settings }
    const lines = Object.entries(settings).map(([name, value]) => `${name}=${value}`)
    writeFileSync(this.#properties, `${lines.join('\n')}\n`)
    const format = ['kafka.tools.StorageTool', 'format', '-t', CLUSTER_ID, '-c', this.#properties]
    const { status, stderr, stdout } = spawnSync(
      ...this.#java([...javaOptions(), ...format, ...(options.format ?? [])]),
    )
    if (status !== 0) throw new Error(`cannot format Kafka's data directory: ${stderr}${stdout}`)
  }

  /** Resolves when the broker reports that it has started. */
  async start(): Promise<void> {
    writeFileSync(this.#log, '')
    const log = openSync(this.#log, 'a')
    const logging = ['defaultLogLevel=warn', 'log.kafka.server.KafkaRaftServer=info']
    this.#child = spawn(
      ...this.#java([
        `-Xmx${HEAP_MB}m`,
        ...logging.map((one) => `-Dorg.slf4j.simpleLogger.${one}`),
        ...javaOptions(),
        'kafka.Kafka',
        this.#properties,
      ]),
      { stdio: ['ignore', log, log] },
    )
    const child = this.#child
    child.unref()
    const readLog = (): string => readFileSync(this.#log, 'utf8')
    const ended = await waitFor('Kafka to start', READY_MS, () =>
      child.exitCode !== null || readLog().includes(READY_LINE) ? child.exitCode !== null : undefined,
    )
    if (ended) throw new Error(`Kafka exited: ${readLog().slice(-LOG_SHOWN)}`)
  }

  get isRunning(): boolean {
    return this.#child?.exitCode === null && this.#child.signalCode === null
  }

  async stop(signal: 'SIGTERM' | 'SIGKILL' = 'SIGTERM'): Promise<void> {
    const child = this.#child
    if (child === undefined || !this.isRunning) return
    const { promise, resolve } = Promise.withResolvers<void>()
    child.once('exit', () => resolve())
    child.ref()
    child.kill(signal)
    await promise
  }

  /**
   * Runs one of Kafka's command-line tools, given by its class name, against this broker.
   *
   * @throws with the tool's output if it fails
   */
  command(name: string, ...args: readonly string[]): void {
    const words = [
      ...javaOptions(),
      `-Xmx${COMMAND_HEAP_MB}m`,
      name,
      '--bootstrap-server',
      this.address,
      ...args,
    ]
    const { status, stderr, stdout } = spawnSync(...this.#java(words), { encoding: 'utf8' })
    if (status !== 0) throw new Error(`${name} ${args.join(' ')}: ${stderr}${stdout}`)
  }

  pause(): void {
    this.#child?.kill('SIGSTOP')
  }

  resume(): void {
    this.#child?.kill('SIGCONT')
  }

  #java(words: readonly string[]): [program: string, args: readonly string[]] {
    if (this.#host === undefined) return ['java', words]
    // A host may get a new address, and the JVM would cache the old one for 30 s.
    const [program, ...args] = this.#host.command(['java', '-Dsun.net.inetaddr.ttl=1', ...words])
    return [program, args]
  }

  get #properties(): string {
    return join(this.#dir, 'server.properties')
  }

  get #log(): string {
    return join(this.#dir, 'kafka.log')
  }
}

/** Returns the broker that leads a topic's only partition. `brokers` must be in order of creation. */
export async function leadingBroker(brokers: readonly KafkaBroker[], topic: string): Promise<KafkaBroker> {
  // Loading the Kafka client takes most of a second, and few of the tests that import this file need it.
  const { openKafkaClient } = await import('#cluster/feed/kafka/client.ts')
  const addresses = brokers.map(({ address }) => address)
  const kafka = openKafkaClient(addresses, { tlsAuthorities: undefined, sasl: undefined })
  try {
    const leader = brokers[((await kafka.topic(topic))?.leader ?? 0) - 1]
    if (leader === undefined) throw new Error(`${topic} has no leader`)
    return leader
  } finally {
    await kafka.close()
  }
}

/** Creates brokers that form a cluster, without starting them. Each is also a controller. */
export async function makeBrokers(
  count: number,
  options: BrokerOptions = {},
): Promise<{ readonly brokers: readonly KafkaBroker[]; end(): Promise<void> }> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-kafka-'))
  const endpoints: BrokerAddress[] = []
  for (let id = 1; id <= count; id++)
    endpoints.push({ id, port: await freePort(), controllerPort: await freePort() })
  const brokers = endpoints.map(
    (endpoint) => new KafkaBroker(join(dir, String(endpoint.id)), endpoint, endpoints, options),
  )
  return {
    brokers,
    async end() {
      await Promise.all(brokers.map((broker) => broker.stop('SIGKILL')))
      rmSync(dir, { recursive: true, force: true })
    },
  }
}

function hostOf({ host }: BrokerAddress): string {
  return host?.name ?? '127.0.0.1'
}

function javaOptions(): string[] {
  if (!existsSync(KAFKA_LIBS)) throw new Error('Kafka is not installed: npm run setup:peers')
  // Tests are too short for the JVM's optimizing compiler to pay off, and bytecode verification takes a
  // quarter of the startup time.
  const unverified = ['-XX:+UnlockDiagnosticVMOptions', '-XX:-BytecodeVerificationRemote']
  return ['-XX:+UseSerialGC', '-XX:TieredStopAtLevel=1', ...unverified, '-cp', `${KAFKA_LIBS}/*`]
}

function settingsOf(
  dir: string,
  endpoint: BrokerAddress,
  all: readonly BrokerAddress[],
  { listeners: more = [], proxied }: BrokerOptions,
): Record<string, string> {
  const bound = endpoint.host === undefined ? '127.0.0.1' : ''
  const plain = `PLAINTEXT://${bound}:${endpoint.port}`
  const controller = `CONTROLLER://${bound}:${endpoint.controllerPort}`
  const copies = String(Math.min(3, all.length))
  const behindProxy = proxied ? [`PROXIED://127.0.0.1:${proxied.port}`] : []
  const atProxy = proxied ? [`PROXIED://${proxied.advertised}`] : []
  return {
    'process.roles': 'broker,controller',
    'node.id': String(endpoint.id),
    'controller.quorum.voters': all.map((one) => `${one.id}@${hostOf(one)}:${one.controllerPort}`).join(','),
    listeners: [plain, ...more, ...behindProxy, controller].join(','),
    'advertised.listeners': [`PLAINTEXT://${hostOf(endpoint)}:${endpoint.port}`, ...more, ...atProxy].join(
      ',',
    ),
    'controller.listener.names': 'CONTROLLER',
    'inter.broker.listener.name': 'PLAINTEXT',
    'listener.security.protocol.map': 'CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PROXIED:PLAINTEXT',
    'log.dirs': join(dir, 'data'),
    'auto.create.topics.enable': 'false',
    'offsets.topic.replication.factor': copies,
    'offsets.topic.num.partitions': '1',
    'transaction.state.log.replication.factor': copies,
    'transaction.state.log.min.isr': '1',
    'transaction.state.log.num.partitions': '1',
    'broker.session.timeout.ms': String(SESSION_MS),
    'broker.heartbeat.interval.ms': '500',
  }
}
