/**
 * Measures what a master without a state costs its execution client: the CPU time of geth for the witness of a
 * block. The baseline is the prestate tracer, which gives the same values without a proof. All are asked for
 * the same blocks through the socket, in turns of a few blocks.
 */
import { startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { needs } from '#test/support/needs.ts'
import { socketRequest } from '#test/support/socket-rpc.ts'
import { wholeFlag } from '#tools/flags.ts'
import type { Bench, BenchRow } from './bench.ts'
import { median } from './load.ts'
import { cpuSeconds } from './pinned-process.ts'

/** So many blocks are asked for before the other server's turn. Garbage collection then counts where it belongs. */
const TURN_BLOCKS = 10
/** Blocks of the client's state that must still be there at the end. */
const STATE_BLOCKS_MAX = 120

interface Way {
  readonly server: string
  request(block: { readonly number: number; readonly hash: string }): readonly [string, readonly unknown[]]
}
const traced = (diffMode: boolean) => ({ tracer: 'prestateTracer', tracerConfig: { diffMode } })
const WAYS: readonly Way[] = [
  {
    server: 'debug_executionWitness',
    request: ({ number }) => ['debug_executionWitness', [`0x${number.toString(16)}`]],
  },
  {
    server: 'prestate tracer',
    request: ({ hash }) => ['debug_traceBlockByHash', [hash, traced(false)]],
  },
  {
    server: 'prestate tracer, differences',
    request: ({ hash }) => ['debug_traceBlockByHash', [hash, traced(true)]],
  },
]

export const bench: Bench = {
  name: 'witness',
  summary: 'CPU of geth for the witness of a block, against the prestate tracer on the same blocks',
  flags: ['accounts', 'blocks', 'payments', 'rounds'],
  async run({ quick, flags, say }) {
    const missing = needs('geth').skip
    if (missing !== undefined) {
      say(`left out: ${missing}`)
      return { rows: [] }
    }
    const accounts = wholeFlag(flags, 'accounts', quick ? 2_000 : 100_000)
    const blocks = Math.min(STATE_BLOCKS_MAX, wholeFlag(flags, 'blocks', quick ? 20 : 100))
    const rounds = wholeFlag(flags, 'rounds', quick ? 1 : 3)
    const payments = wholeFlag(flags, 'payments', 20)
    const history = { history: blocks + 1, payments, seed: 'witness', log: say }
    const rig = await startAttachedRig({ accounts, slots: 3 * accounts, ...history })
    try {
      const asked = rig.network.chain.slice(-blocks)
      const costs = WAYS.map((way) => ({ way, ms: [] as number[], kilobytes: [] as number[] }))
      for (let round = 0; round <= rounds; round++) {
        for (let from = 0; from < blocks; from += TURN_BLOCKS) {
          const turn = asked.slice(from, from + TURN_BLOCKS)
          for (const cost of (from / TURN_BLOCKS) % 2 === 0 ? costs : costs.toReversed()) {
            const { ms, kilobytes } = await measured(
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
        say(`round ${round} of ${rounds}`)
      }
      const transactions = asked.map(({ payload }) => (payload['transactions'] as unknown[]).length)
      const what = `a block of ${median(transactions)} transactions`
      const [witness] = costs
      const rows = costs.map(
        ({ way, ms, kilobytes }): BenchRow => ({
          ...{ what, server: way.server, ms: median(ms), leastMs: Math.min(...ms), mostMs: Math.max(...ms) },
          ...{ kilobytes: median(kilobytes), timesWitness: median(ms) / median(witness?.ms ?? ms) },
        }),
      )
      return { rows }
    } finally {
      await rig.stop()
    }
  },
}

/** CPU time of the client and size of the answer, for each block of this turn. */
async function measured(
  socket: string,
  pid: number,
  { request }: Way,
  blocks: readonly { readonly number: number; readonly hash: string }[],
): Promise<{ readonly ms: number; readonly kilobytes: number }> {
  const before = cpuSeconds(pid)
  let characters = 0
  for (const block of blocks) {
    const [method, params] = request(block)
    const answer = await socketRequest(socket, JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))
    if (answer.includes('"error"')) throw new Error(`${method}: ${answer.slice(0, 500)}`)
    characters += answer.length
  }
  const ms = ((cpuSeconds(pid) - before) * 1_000) / blocks.length
  return { ms, kilobytes: characters / 1_000 / blocks.length }
}
