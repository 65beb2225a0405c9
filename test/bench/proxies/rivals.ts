/**
 * The setups without Drover: the two nodes behind HAProxy, and behind two proxyd in consensus mode. Their timers
 * are shorter than the defaults, to suit blocks and faults that come every few seconds.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { freePort } from '#test/support/free-port.ts'
import { needs, PROXYD } from '#test/support/prerequisites.ts'
import { ServerProcess } from '#test/support/server-process.ts'
import { scaled } from '#test/support/wait.ts'
import type { Chain } from './chain.ts'
import { NODE_TIMEOUT_S, PROXY_TIMEOUT_S, type Setup, startBalancer } from './setup.ts'

/** proxyd's error codes for a backend that is offline, missing, overloaded, invalid, too slow or unhealthy. */
export const PROXYD_FAILURES = [-32010, -32011, -32012, -32013, -32015, -32018]

const HEALTHY_LAG_BLOCKS = 2
const METHODS = [
  ...['eth_blockNumber', 'eth_chainId', 'eth_call', 'eth_estimateGas', 'eth_getBalance', 'eth_getLogs'],
  ...['eth_getBlockByHash', 'eth_getBlockByNumber', 'eth_getBlockReceipts', 'eth_getTransactionByHash'],
  ...['eth_getTransactionReceipt', 'debug_traceBlockByNumber', 'debug_traceTransaction'],
]

interface Backend {
  readonly node: GethNode
  readonly healthPort: number
}

interface Context {
  readonly backends: readonly Backend[]
  readonly dir: string
  readonly ends: AsyncDisposableStack
}

/** Starts every setup whose programs are installed, and returns a line about each of the others. */
export async function startRivals(
  { network }: Chain,
  dir: string,
  ends: AsyncDisposableStack,
): Promise<{ setups: Setup[]; omitted: string[] }> {
  const backends: Backend[] = []
  const nodes = network.clients.map(({ node }) => node)
  for (const [i, node] of nodes.entries())
    backends.push({ node, healthPort: await startHealthCheck(node, nodes[1 - i] as GethNode, { dir, ends }) })
  const context = { backends, dir, ends }
  const candidates = [
    ['HAProxy', needs(), (name: string) => startPlain(name, context)],
    [
      'two proxyd, sharing Redis',
      needs('proxyd', 'redis'),
      (name: string) => startProxyds(name, 'redis', context),
    ],
    ['two proxyd, one on standby', needs('proxyd'), (name: string) => startProxyds(name, 'standby', context)],
  ] as const
  return {
    setups: await Promise.all(candidates.flatMap(([name, { skip }, start]) => (skip ? [] : [start(name)]))),
    omitted: candidates.flatMap(([name, { skip }]) => (skip ? [`"${name}" is left out: ${skip}`] : [])),
  }
}

async function startHealthCheck(
  node: GethNode,
  other: GethNode,
  { dir, ends }: Omit<Context, 'backends'>,
): Promise<number> {
  const port = await freePort()
  const entry = join(import.meta.dirname, 'health-process.ts')
  const command = [
    process.execPath,
    entry,
    `${port}`,
    node.http,
    other.http,
    `${HEALTHY_LAG_BLOCKS}`,
  ] as const
  const isUp = async () => (await fetch(`http://127.0.0.1:${port}`)).ok || undefined
  await ends.use(new ServerProcess(command, join(dir, `health-${port}.log`), isUp)).start()
  return port
}

async function startPlain(name: string, { backends, dir, ends }: Context): Promise<Setup> {
  const urls = backends.map(({ node }) => node.http)
  const servers = backends.map(({ healthPort }) => `port ${healthPort}`)
  const balancer = ends.use(
    await startBalancer(urls, dir, { checkPath: '/', timeoutS: NODE_TIMEOUT_S, servers }),
  )
  return {
    name,
    balancer,
    urls,
    machines: [[], []],
    pids: () => backends.map(({ node }) => node.pid as number),
  }
}

/** @param mode whether both serve and share their head through Redis, or the second serves only if the first fails */
async function startProxyds(name: string, mode: 'redis' | 'standby', context: Context): Promise<Setup> {
  const { backends, dir, ends } = context
  const redisUrl = mode === 'redis' ? await startRedis(context) : undefined
  const ports = [await freePort(), await freePort()]
  const proxies = ports.map((port) => {
    const path = join(dir, `proxyd-${port}`)
    writeFileSync(`${path}.toml`, proxydConfig(port, backends, redisUrl))
    const isUp = () => fetch(`http://127.0.0.1:${port}/healthz`)
    return ends.use(new ServerProcess([PROXYD as string, `${path}.toml`], `${path}.log`, isUp))
  })
  await Promise.all(proxies.map((proxy) => proxy.start()))
  const urls = ports.map((port) => `http://127.0.0.1:${port}`)
  // /healthz succeeds before proxyd has a head, so a restarted one has to pass it for three seconds.
  const servers = ['rise 6', mode === 'standby' ? 'rise 6 backup' : 'rise 6']
  const balancing = { checkPath: '/healthz', timeoutS: PROXY_TIMEOUT_S, servers }
  return {
    name,
    balancer: ends.use(await startBalancer(urls, dir, balancing)),
    urls,
    machines: proxies.map((proxy) => [proxy]),
    pids: () => [...proxies, ...backends.map(({ node }) => node)].map(({ pid }) => pid as number),
  }
}

async function startRedis({ dir, ends }: Context): Promise<string> {
  const port = await freePort()
  const log = join(dir, 'redis.log')
  const command = [
    'redis-server',
    '--bind',
    '127.0.0.1',
    '--port',
    `${port}`,
    '--save',
    '',
    '--dir',
    dir,
  ] as const
  const isUp = () => readFileSync(log, 'utf8').includes('Ready to accept connections') || undefined
  await ends.use(new ServerProcess(command, log, async () => isUp())).start()
  return `redis://127.0.0.1:${port}`
}

function proxydConfig(port: number, backends: readonly Backend[], redisUrl: string | undefined): string {
  const backendSections = backends.map(
    ({ node, healthPort }, i) => `
[backends.node${i}]
rpc_url = "${node.http}"
probe_url = "http://127.0.0.1:${healthPort}"
probe_period_seconds = 1
probe_timeout_seconds = ${scaled(1)}
probe_failure_threshold = 1
probe_success_threshold = 1
# The nodes have no peers, and a restarted geth reports its finalized block as the safe one.
consensus_skip_peer_count = true
safe_block_drift_threshold = 64`,
  )
  const sharing = `
consensus_ha = true
consensus_ha_heartbeat_interval = "100ms"
consensus_ha_lock_period = "3s"
consensus_ha_redis = { url = "${redisUrl}" }`
  return `
[server]
rpc_host = "127.0.0.1"
rpc_port = ${port}
log_level = "warn"
max_body_size_bytes = 10485760
timeout_seconds = ${PROXY_TIMEOUT_S}

[backend]
response_timeout_seconds = ${NODE_TIMEOUT_S}
# A failed request goes to the other node at once. A retry would wait a second for the same one.
max_retries = 0
${backendSections.join('\n')}

[backend_groups.main]
backends = ${JSON.stringify(backends.map((_, i) => `node${i}`))}
routing_strategy = "consensus_aware"
consensus_poller_interval = "200ms"
consensus_ban_period = "2s"
consensus_max_update_threshold = "5s"
consensus_max_block_lag = ${HEALTHY_LAG_BLOCKS}${redisUrl === undefined ? '' : sharing}

[rpc_method_mappings]
${METHODS.map((method) => `${method} = "main"`).join('\n')}
`
}
