/**
 * Benchmark: the CPU time of eth_feeHistory with reward percentiles, on a replica and on geth with the same
 * chain. `first` is the first request after a restart of the process, and `again` is the same request
 * repeated. All responses must be equal.
 */
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { toHex } from '#test/e2e/geth/devnet.ts'
import { result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import { wholeFlag } from '#tools/flags.ts'
import type { Bench, BenchRow } from './bench.ts'
import { type FeesServer, startServers, TRANSACTIONS } from './fees-servers.ts'
import { median } from './load.ts'
import { cpuSeconds } from './pinned-process.ts'

const PERCENTILES = [10, 50, 90]
/** Repetitions per measurement. The first few hundred requests also pay for V8's JIT compilation. */
const AGAIN = 100
/** Time after the response that still counts, to include garbage collection. */
const AFTERWARDS_MS = 500
/**
 * geth updates its log index after a start. It counts as idle once it uses less than `cpuMs` in one interval.
 */
const QUIET = { lookMs: 1_000, cpuMs: 20 }
const QUIET_WITHIN_MS = 120_000
const READY_MS = 60_000

interface Cell {
  readonly server: FeesServer
  readonly first: number[]
  readonly again: number[]
}

export const bench: Bench = {
  name: 'fees',
  summary: `CPU ms of eth_feeHistory over blocks with ${TRANSACTIONS} transactions: replica and geth on one chain`,
  flags: ['blocks', 'rounds', 'again'],
  async run({ quick, flags, say }) {
    const blocks = wholeFlag(flags, 'blocks', quick ? 64 : 1_024)
    const rounds = wholeFlag(flags, 'rounds', quick ? 1 : 5)
    const times = wholeFlag(flags, 'again', AGAIN)
    const { servers, stop } = await startServers(blocks, say)
    try {
      const cells = servers.map((server): Cell => ({ server, first: [], again: [] }))
      for (let round = 1; round <= rounds; round++) {
        const answers: unknown[] = []
        for (const cell of cells) answers.push(...(await measureOnce(cell, { blocks, times })))
        for (const answer of answers) assert.deepEqual(answer, answers[0], 'all responses are equal')
        say(`round ${round} of ${rounds}`)
      }
      return { rows: rowsOf(cells, blocks) }
    } finally {
      await stop()
    }
  },
}

/** Restarts a server and measures one round. Returns its first and last response. */
async function measureOnce(
  { server, first, again }: Cell,
  { blocks, times }: { readonly blocks: number; readonly times: number },
): Promise<unknown[]> {
  const ask = () => result(server.url, 'eth_feeHistory', [toHex(blocks), 'latest', PERCENTILES])
  await server.restart()
  await waitFor(`${server.name} to respond`, READY_MS, () => result(server.url, 'eth_blockNumber'))
  await waitFor(`${server.name} to become idle`, QUIET_WITHIN_MS, () => isQuiet(server))
  const answers: unknown[] = []
  first.push(await cpuMs(server, async () => answers.push(await ask())))
  const repeated = await cpuMs(server, async () => {
    for (let n = 1; n < times; n++) await ask()
    answers.push(await ask())
  })
  again.push(repeated / times)
  return answers
}

async function isQuiet(server: FeesServer): Promise<true | undefined> {
  const before = cpuOf(server)
  await sleep(QUIET.lookMs)
  return cpuOf(server) - before < QUIET.cpuMs ? true : undefined
}

function cpuOf(server: FeesServer): number {
  const pid = server.pid()
  assert(pid !== undefined, 'the server runs')
  return cpuSeconds(pid) * 1_000
}

/** Measures the server's CPU time during `work`, minus what it uses while idle for the same duration. */
async function cpuMs(server: FeesServer, work: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now()
  const before = cpuOf(server)
  await work()
  await sleep(AFTERWARDS_MS)
  const after = cpuOf(server)
  await sleep(performance.now() - startMs)
  const idle = cpuOf(server) - after
  return after - before - idle
}

function rowsOf(cells: readonly Cell[], blocks: number): BenchRow[] {
  const geth = cells.find(({ server }) => server.name === 'geth')
  return (['first', 'again'] as const).flatMap((time) =>
    cells.map((cell) => {
      const ms = median(cell[time])
      return {
        what: `eth_feeHistory of ${blocks} blocks, ${time}`,
        server: cell.server.name,
        ms,
        usPerBlock: (ms * 1_000) / blocks,
        leastMs: Math.min(...cell[time]),
        mostMs: Math.max(...cell[time]),
        timesGeth: geth && ms / median(geth[time]),
      }
    }),
  )
}
