/** A cluster on one machine, for Docker Compose. */
import { renderYaml } from '#tools/yaml.ts'
import { CLUSTER, commandOf } from './command.ts'

const KAFKA_IMAGE = 'apache/kafka:4.1.0'
const STOP_GRACE = '30s'
/** The folder that the image's user can write to. A volume elsewhere would belong to root. */
const KAFKA_DATA = '/var/lib/kafka/data'
/** Any 16 bytes in base64url, the same for all brokers. */
const KAFKA_CLUSTER_ID = 'ZHJvdmVyLXByb2QtY2x1cw'

/**
 * Two masters, each with its own execution client on the host; three brokers, one of which may fail; two
 * replicas and a gateway.
 */
export function compose(): string {
  const brokers = [1, 2, 3]
  const feed = `kafka://${brokers.map((id) => `kafka${id}:9092`).join(',')}/${CLUSTER}`
  const genesis = '/etc/drover/genesis.json'
  const drover = (
    name: string,
    command: readonly string[],
    more: Readonly<Record<string, unknown>> = {},
  ): Record<string, unknown> => ({
    build: { context: '..', dockerfile: 'Containerfile' },
    init: true,
    command,
    volumes: [
      ...(command.includes('--genesis') ? [`./genesis.json:${genesis}:ro`] : []),
      ...(command.includes('--datadir') ? [`${name}:/data`] : []),
    ],
    restart: 'always',
    stop_grace_period: STOP_GRACE,
    healthcheck: healthCheck(portIn(command)),
    ...more,
  })
  const secret = { DROVER_SECRET: '${DROVER_SECRET:?set a secret for the cluster: openssl rand -hex 32}' }
  const services: Record<string, unknown> = {}
  for (const id of brokers) services[`kafka${id}`] = kafka(id, brokers)
  for (const id of [1, 2])
    services[`master${id}`] = drover(
      `master${id}`,
      commandOf('master', {
        id: `m${id}`,
        client: `ws://client${id}:8546`,
        genesis,
        feed,
        datadir: '/data',
        host: '0.0.0.0',
        port: '8640',
        link: '0.0.0.0:8641',
      }),
      {
        environment: secret,
        extra_hosts: [`client${id}:\${CLIENT${id}:?address of execution client ${id}}`],
        mem_limit: '1g',
      },
    )
  for (const id of [1, 2])
    services[`replica${id}`] = drover(
      `replica${id}`,
      commandOf('replica', {
        id: `r${id}`,
        genesis,
        feed,
        datadir: '/data',
        host: '0.0.0.0',
        port: '8555',
        link: '0.0.0.0:8556',
      }),
      { environment: secret, mem_limit: '2g' },
    )
  services['gateway'] = drover(
    'gateway',
    commandOf('gateway', {
      host: '0.0.0.0',
      port: '8545',
      replicas: 'replica1:8556,replica2:8556',
      masters: 'master1:8641,master2:8641',
    }),
    { environment: secret, ports: ['8545:8545'], mem_limit: '512m' },
  )
  const volumes = Object.fromEntries(
    Object.keys(services)
      .filter((name) => name !== 'gateway') // it stores no data
      .map((name) => [name, {}]),
  )
  return `# Written by tools/deploy.ts; not tested with Docker. Run it in a clone, with genesis.json beside this file.\n${renderYaml({ services, volumes }, { lineWidth: 140 })}`
}

function portIn(command: readonly string[]): string {
  const port = command[command.indexOf('--port') + 1]
  if (!command.includes('--port') || port === undefined) throw new Error(`${command[0]} has no --port`)
  return port
}

/** `docker ps` then shows which processes can serve. The image has Node and no curl. */
function healthCheck(port: string): Record<string, unknown> {
  const ask = `fetch('http://127.0.0.1:${port}/ready').then(({ ok }) => process.exit(ok ? 0 : 1), () => process.exit(1))`
  return { test: ['CMD', 'node', '-e', ask], interval: '10s', timeout: '5s', start_period: '1m' }
}

function kafka(id: number, all: readonly number[]): Record<string, unknown> {
  return {
    image: KAFKA_IMAGE,
    environment: {
      CLUSTER_ID: KAFKA_CLUSTER_ID,
      KAFKA_NODE_ID: String(id),
      KAFKA_PROCESS_ROLES: 'broker,controller',
      KAFKA_CONTROLLER_QUORUM_VOTERS: all.map((one) => `${one}@kafka${one}:9093`).join(','),
      KAFKA_LISTENERS: 'PLAINTEXT://:9092,CONTROLLER://:9093',
      KAFKA_ADVERTISED_LISTENERS: `PLAINTEXT://kafka${id}:9092`,
      KAFKA_CONTROLLER_LISTENER_NAMES: 'CONTROLLER',
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: 'CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT',
      KAFKA_AUTO_CREATE_TOPICS_ENABLE: 'false',
      KAFKA_DEFAULT_REPLICATION_FACTOR: '3',
      KAFKA_MIN_INSYNC_REPLICAS: '2',
      KAFKA_UNCLEAN_LEADER_ELECTION_ENABLE: 'false',
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: '3',
      KAFKA_LOG_DIRS: KAFKA_DATA,
    },
    volumes: [`kafka${id}:${KAFKA_DATA}`],
    restart: 'always',
    // The broker hands over its partitions before it ends.
    stop_grace_period: STOP_GRACE,
  }
}
