/**
 * Benchmark: the cost of JSON-RPC reads, in CPU µs per request at 1 and 32 connections. Each round measures
 * all servers in turn, with the load generator on another CPU core.
 */
import { callData } from '#test/e2e/geth/wallet.ts'
import { numberFlag, integerFlag } from '#tools/lib/flags.ts'
import type { Bench, BenchRow } from './bench.ts'
import { type LoadGenerator, measure, median, startLoad } from './load.ts'
import {
  FEW_TRANSFERS,
  UNCACHED_REPLICA,
  type ReadsChain,
  type ReadsServer,
  startServers,
  TRANSFERS,
} from './reads-servers.ts'
import { SUBSCRIBERS, usPerNotification } from './reads-subscriptions.ts'

const CONNECTIONS = [1, 32]
/** Connections for heavy calls. More would only wait for a thread. */
const HEAVY_CONNECTIONS = [4]
const SIMULATED_CALLS = [1, 20]
const NOTIFICATION: Case = { what: 'eth_subscribe, one notification', bodies: [] }
/**
 * Warm-up time. The optimising compiler only starts after thousands of requests, and runs in parallel with
 * them.
 */
const WARM_SECONDS = { quick: 0.6, full: 4 }
/** Heavy calls need a longer warm-up: fewer complete per second, and they run far more code. */
const HEAVY_WARM_FACTOR = 3
/** Number of different bodies for one case. */
const VARIANTS = 256
/** Enough distinct calls that a gateway's cache has evicted each one before it repeats. */
const UNREPEATED = 100_000
const BATCH = 100

interface Case {
  readonly what: string
  readonly bodies: readonly string[]
  readonly connections?: readonly number[]
  /** Replicas cache these results, so a replica without a cache is measured too. */
  readonly isCached?: true
  /** The number of items in one request, for rows that report the cost per item. */
  readonly parts?: { readonly count: number; readonly figure: 'usPerLog' }
}

interface Cell {
  readonly what: Case
  readonly server: ReadsServer
  readonly connections: number
  readonly us: number[]
  readonly perSecond: number[]
}

export const bench: Bench = {
  name: 'reads',
  summary: 'CPU µs per request: replica, gateway, geth, anvil, and a bare node:http with a constant response',
  flags: ['seconds', 'rounds', 'servers', 'only', 'beside'],
  async run({ quick, flags, log }) {
    const secondsEach = numberFlag(flags, 'seconds', quick ? 0.1 : 1)
    const rounds = integerFlag(flags, 'rounds', quick ? 1 : 5)
    const { servers: all, chain, grow, stop } = await startServers(log, flags['beside'])
    const wanted = flags['servers']?.split(',')
    const servers = all.filter(({ server }) => wanted?.includes(server) ?? true)
    const load = startLoad({ core: 1 })
    try {
      const isWanted = ({ what }: Case): boolean =>
        (flags['only'] ?? '').split(',').some((text) => what.includes(text))
      const cases = [...casesOf(chain), ...executionCases(chain)].filter(isWanted)
      const cells = cases.flatMap((what) =>
        (what.connections ?? CONNECTIONS).flatMap((connections) =>
          servers
            .filter(({ server }) => what.isCached === true || server !== UNCACHED_REPLICA)
            .map((server): Cell => ({ what, server, connections, us: [], perSecond: [] })),
        ),
      )
      for (const server of servers)
        if (hasJit(server)) await warm(load, server, cases, quick ? WARM_SECONDS.quick : WARM_SECONDS.full)
      for (let round = 1; round <= rounds; round++) {
        for (const cell of cells) await measureOnce(load, cell, secondsEach, log)
        log(`round ${round} of ${rounds}`)
      }
      // Last, because it adds blocks.
      if (isWanted(NOTIFICATION)) cells.push(...(await measureNotifications(servers, rounds, grow)))
      return { rows: cells.map((cell) => rowOf(cell, cells)) }
    } finally {
      await load.close()
      await stop()
    }
  },
}

async function measureNotifications(
  servers: readonly ReadsServer[],
  rounds: number,
  grow: (logs: number) => Promise<void>,
): Promise<Cell[]> {
  const cells = servers
    .filter(
      ({ server }) => server !== UNCACHED_REPLICA && server !== 'node:http' && !server.startsWith('other'),
    )
    .map((server): Cell => ({ what: NOTIFICATION, server, connections: SUBSCRIBERS, us: [], perSecond: [] }))
  for (let round = 1; round <= rounds; round++)
    for (const { server, us } of cells) us.push(await usPerNotification(server, grow))
  return cells
}

/**
 * Checks whether a server has a JIT compiler and needs a warm-up. geth and anvil are compiled ahead of time.
 */
function hasJit({ server }: ReadsServer): boolean {
  return server !== 'geth' && server !== 'anvil'
}

async function warm(
  load: LoadGenerator,
  { port, server }: ReadsServer,
  cases: readonly Case[],
  seconds: number,
): Promise<void> {
  for (const { bodies, isCached, connections } of cases) {
    const until = { seconds: seconds * (connections === HEAVY_CONNECTIONS ? HEAVY_WARM_FACTOR : 1) }
    if (isCached === true || server !== UNCACHED_REPLICA)
      await load.run({ host: '127.0.0.1', port, connections: 8, bodies, until })
  }
}

/** Measures one round of a cell. If a busy server rejects requests, the round is logged and ignored. */
async function measureOnce(
  load: LoadGenerator,
  cell: Cell,
  seconds: number,
  log: (line: string) => void,
): Promise<void> {
  const { server, what, connections } = cell
  const spec = { host: '127.0.0.1', port: server.port, connections, bodies: what.bodies, until: { seconds } }
  try {
    const report = await measure(load, spec, server.pids)
    cell.us.push(report.us)
    cell.perSecond.push(report.requests / report.seconds)
  } catch (error) {
    log(`${what.what} at ${server.server}, ${connections} connections: ${String(error).slice(0, 200)}`)
  }
}

/** Builds a row, with the ratio to the other servers. */
function rowOf({ what, server, connections, us, perSecond }: Cell, all: readonly Cell[]): BenchRow {
  const of = { what: what.what, server: server.server, connections }
  if (us.length === 0) return of
  const times = (peer: string, ratio = ratioByRounds): number | undefined => {
    const baseline = all.find(
      (cell) => cell.what === what && cell.connections === connections && cell.server.server === peer,
    )
    return baseline === undefined || baseline.us.length === 0 ? undefined : ratio(us, baseline.us)
  }
  return {
    ...of,
    us: median(us),
    timesBare: times('node:http'),
    timesGeth: times('geth'),
    timesAnvil: times('anvil'),
    timesOther: times(`other ${server.server}`),
    timesOtherBest: times(`other ${server.server}`, ratioOfBest),
    usBest: least(us),
    timesBareBest: times('node:http', ratioOfBest),
    ...(what.parts && { [what.parts.figure]: median(us) / what.parts.count }),
    perSecond: perSecond.length === 0 ? undefined : Math.round(median(perSecond)),
  }
}

/**
 * Returns the median of the per-round ratios, because the speed of a shared machine varies between rounds.
 */
function ratioByRounds(own: readonly number[], other: readonly number[]): number {
  // The rounds cannot be paired if a failed round was ignored.
  if (own.length !== other.length) return median(own) / median(other)
  return median(own.map((us, round) => us / (other[round] as number)))
}

function ratioOfBest(own: readonly number[], other: readonly number[]): number {
  return least(own) / least(other)
}

/**
 * Returns the smallest value. It comes from the round with the least interference, so it is the most reliable
 * one on a shared machine.
 */
function least(values: readonly number[]): number {
  return Math.min(...values)
}

function casesOf(chain: ReadsChain): Case[] {
  const { accounts, holders, token } = chain
  const pick = <T>(list: readonly T[], i: number): T => list[i % list.length] as T
  const balance = (i: number) => [pick(accounts, i * 7), 'latest']
  const many = (make: (i: number) => unknown): string[] =>
    Array.from({ length: VARIANTS }, (_, i) => JSON.stringify(make(i)))
  const number = (block: number): string => `0x${block.toString(16)}`
  const logsOf = (block: number) => [{ address: token, fromBlock: number(block), toBlock: number(block) }]
  return [
    { what: 'eth_blockNumber', bodies: many((i) => call(i, 'eth_blockNumber', [])) },
    { what: 'eth_getBalance', bodies: many((i) => call(i, 'eth_getBalance', balance(i))) },
    {
      what: 'eth_getBalance never repeated',
      bodies: Array.from({ length: UNREPEATED }, (_, i) =>
        JSON.stringify(call(i, 'eth_getBalance', [`0x${i.toString(16).padStart(40, '0')}`, 'latest'])),
      ),
    },
    {
      what: 'eth_call balanceOf',
      bodies: many((i) =>
        call(i, 'eth_call', [
          { to: token, data: callData('Token', 'balanceOf', [pick(holders, i)]) },
          'latest',
        ]),
      ),
    },
    {
      what: `batch of ${BATCH} eth_getBalance`,
      bodies: many((i) =>
        Array.from({ length: BATCH }, (_, j) => call(j, 'eth_getBalance', balance(i * BATCH + j))),
      ),
    },
    {
      what: `block with ${TRANSFERS} transactions`,
      bodies: many((i) => call(i, 'eth_getBlockByNumber', [number(chain.fullBlock), true])),
      isCached: true,
    },
    {
      what: 'eth_getTransactionReceipt',
      bodies: many((i) => call(i, 'eth_getTransactionReceipt', [pick(chain.transactions, i)])),
      isCached: true,
    },
    {
      what: 'eth_feeHistory of all blocks',
      bodies: many((i) => call(i, 'eth_feeHistory', ['0x400', 'latest', [10, 50, 90]])),
      isCached: true,
    },
    logsCase(
      FEW_TRANSFERS,
      many((i) => call(i, 'eth_getLogs', logsOf(chain.smallBlock))),
    ),
    logsCase(
      TRANSFERS,
      many((i) => call(i, 'eth_getLogs', logsOf(chain.fullBlock))),
    ),
  ]
}

/** Builds the cases that execute transactions: traces, simulations and access lists. */
function executionCases({ owner, token, holders, transactions }: ReadsChain): Case[] {
  const transfer = (i: number) => ({
    from: owner,
    to: token,
    gas: '0x186a0',
    input: callData('Token', 'transfer', [holders[i % holders.length], BigInt(i + 1)]),
  })
  const run = (what: string, method: string, params: (i: number) => unknown[]): Case => ({
    what: `${method}, ${what}`,
    connections: HEAVY_CONNECTIONS,
    bodies: Array.from({ length: VARIANTS }, (_, i) => JSON.stringify(call(i, method, params(i)))),
  })
  return [
    run('struct logs', 'debug_traceTransaction', () => [transactions[0], {}]),
    ...SIMULATED_CALLS.map((length) =>
      run(`transfers: ${length}`, 'eth_simulateV1', (i) => [
        { blockStateCalls: [{ calls: Array.from({ length }, (_, j) => transfer(i + j)) }] },
        'latest',
      ]),
    ),
    run('a transfer', 'eth_createAccessList', (i) => [transfer(i), 'latest']),
  ]
}

function logsCase(count: number, bodies: readonly string[]): Case {
  return { what: `eth_getLogs of ${count}`, bodies, parts: { count, figure: 'usPerLog' } }
}

function call(id: number, method: string, params: readonly unknown[]): object {
  return { jsonrpc: '2.0', id, method, params }
}
