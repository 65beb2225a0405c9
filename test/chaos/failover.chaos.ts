/**
 * Chaos scenario: replica and gateway failover, with a group of three gateways in front of three replicas.
 *
 * First, replicas are killed and paused under load, and no request may fail. Then a gateway is killed while
 * it sends a block to its third of the WebSocket subscribers. The chain grows and reorgs before they resume
 * on another gateway. Every subscriber and every filter must end up with exactly geth's logs.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '#lib/fault.ts'
import { rpc } from '#gateway/testing/harness.ts'
import { startLoad } from '#test/bench/load.ts'
import { HOLDERS, startTokenChain, TOKEN, type TokenChain } from '#test/e2e/clients/token-chain.ts'
import { startGatewayGroup, statusAt } from '#test/e2e/cluster/gateway-group.ts'
import { callData } from '#test/e2e/geth/wallet.ts'
import { UNCACHED } from '#test/support/cluster.ts'
import type { DroverProcess } from '#test/support/drover-process.ts'
import { result, resultsOf } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { integerFlag } from '#tools/flags.ts'
import type { ChaosScenario, ChaosOptions } from './chaos.ts'
import { type Client, RawSubscribers } from './raw-subscribers.ts'

const WAIT_MS = 90_000
const CONNECT_CONCURRENCY = 100
const FILTERS = 100
const LOAD_SECONDS = 3
const READS = [
  rpc('eth_getBalance', [HOLDERS[0], 'latest']),
  rpc('eth_call', [{ to: TOKEN, data: callData('Token', 'balanceOf', [HOLDERS[0]]) }, 'latest']),
  rpc('eth_getBlockByNumber', ['latest', true]),
  rpc('eth_getLogs', [{ address: TOKEN }]),
].map((call) => JSON.stringify(call))

interface Gateway {
  readonly process: DroverProcess
  readonly url: string
}

interface Rig {
  readonly chain: TokenChain
  readonly gateways: readonly Gateway[]
  readonly violations: string[]
  readonly log: (line: string) => void
}

export const scenario: ChaosScenario = {
  name: 'failover',
  summary:
    'replicas are killed under load, then one of three gateways with WebSocket subscribers (--kills N, --clients N)',
  flags: ['kills', 'clients'],
  checkFlags: parseFlags,
  missing: () => needs('geth').skip,
  async run({ quick, flags, log }) {
    const { kills, clients } = parseFlags({ quick, flags })
    await using chain = await startTokenChain({ replicas: 3 })
    await chain.cluster.gateway.process.stop()
    await using group = await startGatewayGroup([chain.cluster], {
      gateways: Array(3).fill(UNCACHED.gatewayOptions),
    })
    const gateways = group.gateways.map((process, i) => ({ process, url: group.urls[i] as string }))
    const rig: Rig = { chain, gateways, violations: [], log }
    const load = await failReplicas(kills, rig)
    const crowd = await failGateway(clients, rig)
    return {
      verdict: `${kills} replicas killed and ${kills} paused: ${load.failed} of ${load.requests} requests failed; of ${clients} WebSockets ${crowd.resumed} resumed in ${crowd.resumeMs} ms, ${crowd.wrong} have a gap or a duplicate`,
      violations: rig.violations,
      counts: { kills, clients, ...load, ...crowd },
    }
  },
}

async function failReplicas(kills: number, { chain, gateways, violations, log }: Rig) {
  await using stack = new AsyncDisposableStack()
  const load = stack.adopt(startLoad({ core: 1 }), (one) => one.close())
  const counts = { requests: 0, failed: 0 }
  for (let round = 0; round < kills; round++) {
    const { url } = gateways[round % gateways.length] as Gateway
    const [killed, paused] = [0, 1].map((i) => chain.cluster.replicas[(round + i) % 3]?.process)
    await waitFor('three routable replicas', WAIT_MS, async () => {
      const { replicas } = await statusAt(url)
      return replicas.every(({ routable }) => routable) ? result(url, 'eth_blockNumber') : undefined
    })
    const order = { host: '127.0.0.1', port: Number(new URL(url).port), connections: 64, bodies: READS }
    await load.run({ ...order, until: { requests: 1_000 } })
    const running = load.run({ ...order, until: { seconds: LOAD_SECONDS } })
    await sleep(300)
    paused?.signal('SIGSTOP')
    await sleep(700)
    paused?.signal('SIGCONT')
    await chain.grow()
    await sleep(Math.random() * 300)
    await killed?.kill('SIGKILL')
    const { requests, failures, firstFailure, maxMs } = await running
    if (failures > 0) violations.push(`${failures} requests failed in round ${round + 1}: ${firstFailure}`)
    counts.requests += requests
    counts.failed += failures
    log(`round ${round + 1}: ${failures} of ${requests} failed, the slowest took ${Math.round(maxMs)} ms`)
    await killed?.start()
  }
  return counts
}

async function failGateway(clients: number, { chain, gateways, violations, log }: Rig) {
  const [victim, ...others] = gateways as [Gateway, Gateway, Gateway]
  const sockets = new RawSubscribers()
  const crowd = Array.from({ length: clients }, () => new Follower())
  const servedAt = (some: readonly Gateway[]) => Promise.all(some.map(({ url }) => chain.served(url)))
  await servedAt(gateways)
  const first = chain.blocks.length + 1
  await joinAll(crowd, gateways, sockets)
  const filters = await resultsOf(victim.url, Array(FILTERS).fill(['eth_newFilter', [{ address: TOKEN }]]))
  const poll = (url: string) =>
    resultsOf(
      url,
      filters.map((id) => ['eth_getFilterChanges', [id]]),
    ) as Promise<Log[][]>
  await chain.grow()
  await servedAt(gateways)
  const polled = await poll(victim.url)

  const orphans = crowd.filter((_, i) => i % gateways.length === 0)
  await chain.grow()
  for (
    const endMs = Date.now() + scaled(WAIT_MS);
    orphans[0]?.read().heads.length !== 2 && Date.now() < endMs;
  )
    await sleep(1)
  await victim.process.kill('SIGKILL')
  await servedAt(others)
  await chain.reorg(1)
  await servedAt(others)
  const skipped = chain.blocks.at(-2)?.hash // this block never was the head
  log(
    `killed when ${orphans.filter((one) => one.read().logs.length === 4).length} of its ${orphans.length} subscribers had received the whole block`,
  )
  const startMs = performance.now()
  await Promise.all([joinAll(orphans, others, sockets), chain.grow()])
  const resumeMs = Math.round(performance.now() - startMs)
  await chain.grow()
  await servedAt(others)

  const logs = retainedLogs(
    (await result(chain.geth.http, 'eth_getLogs', [{ fromBlock: `0x${first.toString(16)}` }])) as Log[],
  )
  const heads = chain.blocks
    .slice(first - 1)
    .map(({ hash }) => hash as string)
    .filter((hash) => hash !== skipped)
  const isExact = (one: Follower): boolean =>
    retainedLogs(one.read().logs) === logs &&
    one.heads.filter((hash) => heads.includes(hash)).join() === heads.join()
  await waitFor('all events at each subscriber', WAIT_MS, () => crowd.every(isExact) || undefined).catch(
    (error) => log(messageOf(error)),
  )
  const wrong = crowd.filter((one) => !isExact(one))
  violations.push(
    ...wrong.map(
      (one) => `a subscriber received the heads ${one.heads} and the logs ${retainedLogs(one.logs)}`,
    ),
  )
  for (const [i, later] of (await poll(others[0].url)).entries())
    if (retainedLogs([...(polled[i] ?? []), ...later]) !== logs)
      violations.push(`the logs of filter ${i} differ from geth's`)
  for (const { client } of crowd) client?.socket.destroy()
  return { resumed: orphans.length, resumeMs, wrong: wrong.length, filters: FILTERS }
}

/** Connects the subscribers to these gateways round-robin. A rejected subscriber retries. */
async function joinAll(crowd: readonly Follower[], gateways: readonly Gateway[], sockets: RawSubscribers) {
  const rest = crowd.entries()
  const lane = async (): Promise<void> => {
    for (const [i, one] of rest) {
      const { url } = gateways[i % gateways.length] as Gateway
      const { heads, logs } = one.read().cursors
      const subscriptions = [
        ['newHeads', { cursor: heads }],
        ['logs', { address: TOKEN, cursor: logs }],
      ]
      one.client = await waitFor('a subscription', WAIT_MS, () => sockets.join(url, subscriptions))
    }
  }
  await Promise.all(Array.from({ length: CONNECT_CONCURRENCY }, lane))
}

interface Log {
  readonly blockHash: string
  readonly logIndex: string
  readonly removed: boolean
}

/**
 * Renders the logs that a subscriber keeps after applying removals. Duplicates and removals of unknown logs
 * stay in the text.
 */
function retainedLogs(logs: readonly Log[]): string {
  const names: string[] = []
  for (const { blockHash, logIndex, removed } of logs) {
    const name = `${blockHash.slice(0, 10)}/${logIndex}`
    if (removed && names.includes(name)) names.splice(names.indexOf(name), 1)
    else names.push(removed ? `-${name}` : name)
  }
  return names.join()
}

/** One subscriber, across all its connections. */
class Follower {
  client: Client | undefined
  readonly heads: string[] = []
  readonly logs: Log[] = []
  readonly cursors: Record<'heads' | 'logs', string | true> = { heads: true, logs: true }

  read(): this {
    for (const { text } of this.client?.inbox.splice(0) ?? []) {
      const { subscription, result: event, cursor } = JSON.parse(text).params
      const kind = subscription === this.client?.ids[0] ? 'heads' : 'logs'
      this.cursors[kind] = cursor
      if (event === undefined) continue
      if (kind === 'heads') this.heads.push(event.hash)
      else this.logs.push(event)
    }
    return this
  }
}

function parseFlags({ quick, flags }: Pick<ChaosOptions, 'quick' | 'flags'>) {
  return {
    kills: integerFlag(flags, 'kills', quick ? 1 : 6, 0),
    clients: integerFlag(flags, 'clients', quick ? 300 : 10_000),
  } as const
}
