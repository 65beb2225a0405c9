/**
 * Benchmark: what a stateless master costs its execution client, as geth's CPU time for the execution witness
 * of a block. The baseline is the prestate tracer, which returns the same values without a proof. All methods
 * are called for the same blocks over IPC, alternating every few blocks.
 */
import { startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { needs } from '#test/support/prerequisites.ts'
import { socketRequest } from '#test/support/socket-rpc.ts'
import { integerFlag } from '#tools/flags.ts'
import type { Bench, BenchRow } from './bench.ts'
import { median } from './load.ts'
import { cpuSeconds } from './pinned-process.ts'

/** Blocks per turn of one method: enough that garbage collection is charged to the method that caused it. */
const TURN_BLOCKS = 10
/** The most blocks to query, so that geth still has the state of all of them at the end. */
const STATE_BLOCKS_MAX = 120

interface Strategy {
  readonly server: string
  request(block: { readonly number: number; readonly hash: string }): readonly [string, readonly unknown[]]
}
const traced = (diffMode: boolean) => ({ tracer: 'prestateTracer', tracerConfig: { diffMode } })
const STRATEGIES: readonly Strategy[] = [
  {
    server: 'debug_executionWitness',
    request: ({ number }) => ['debug_executionWitness', [`0x${number.toString(16)}`]],
  },
  {
    server: 'prestate tracer',
    request: ({ hash }) => ['debug_traceBlockByHash', [hash, traced(false)]],
  },
  {
    server: 'prestate tracer, diff mode',
    request: ({ hash }) => ['debug_traceBlockByHash', [hash, traced(true)]],
  },
]

export const bench: Bench = {
  name: 'witness',
  summary: "geth's CPU time for the witness of a block vs. the prestate tracer on the same blocks",
  flags: ['accounts', 'blocks', 'payments', 'rounds'],
  async run({ quick, flags, log }) {
    const missing = needs('geth').skip
    if (missing !== undefined) {
      log(`skipped: ${missing}`)
      return { rows: [] }
    }
    const accounts = integerFlag(flags, 'accounts', quick ? 2_000 : 100_000)
    const blocks = Math.min(STATE_BLOCKS_MAX, integerFlag(flags, 'blocks', quick ? 20 : 100))
    const rounds = integerFlag(flags, 'rounds', quick ? 1 : 3)
    const payments = integerFlag(flags, 'payments', 20)
    const history = { history: blocks + 1, payments, seed: 'witness', log }
    const rig = await startAttachedRig({ accounts, slots: 3 * accounts, ...history })
    try {
      const queried = rig.network.chain.slice(-blocks)
      const costs = STRATEGIES.map((strategy) => ({
        way: strategy,
        ms: [] as number[],
        kilobytes: [] as number[],
      }))
      for (let round = 0; round <= rounds; round++) {
        for (let from = 0; from < blocks; from += TURN_BLOCKS) {
          const turn = queried.slice(from, from + TURN_BLOCKS)
          for (const cost of (from / TURN_BLOCKS) % 2 === 0 ? costs : costs.toReversed()) {
            const { ms, kilobytes } = await measureTurn(
              rig.socket,
              rig.client.node.pid as number,
              cost.way,
              turn,
            )
            if (round === 0) continue // fills geth's caches
            cost.ms.push(ms)
            cost.kilobytes.push(kilobytes)
          }
        }
        log(`round ${round} of ${rounds}`)
      }
      const transactions = queried.map(({ payload }) => (payload['transactions'] as unknown[]).length)
      const what = `a block of ${median(transactions)} transactions`
      const [witness] = costs
      const rows = costs.map(
        ({ way, ms, kilobytes }): BenchRow => ({
          what,
          server: way.server,
          ms: median(ms),
          leastMs: Math.min(...ms),
          mostMs: Math.max(...ms),
          kilobytes: median(kilobytes),
          timesWitness: median(ms) / median(witness?.ms ?? ms),
        }),
      )
      return { rows }
    } finally {
      await rig.stop()
    }
  },
}

/** Measures geth's CPU time and the response size per block, over one turn. */
async function measureTurn(
  socket: string,
  pid: number,
  { request }: Strategy,
  blocks: readonly { readonly number: number; readonly hash: string }[],
): Promise<{ readonly ms: number; readonly kilobytes: number }> {
  const before = cpuSeconds(pid)
  let characters = 0
  for (const block of blocks) {
    const [method, params] = request(block)
    const response = await socketRequest(socket, JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))
    if (response.includes('"error"')) throw new Error(`${method}: ${response.slice(0, 500)}`)
    characters += response.length
  }
  const ms = ((cpuSeconds(pid) - before) * 1_000) / blocks.length
  return { ms, kilobytes: characters / 1_000 / blocks.length }
}
