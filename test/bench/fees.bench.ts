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
import { integerFlag } from '#tools/flags.ts'
import type { Bench, BenchRow } from './bench.ts'
import { type FeesServer, startServers, TRANSACTIONS } from './fees-servers.ts'
import { median } from './load.ts'
import { cpuSeconds } from './pinned-process.ts'

const PERCENTILES = [10, 50, 90]
/** Repetitions per measurement. The first few hundred requests also pay for V8's JIT compilation. */
const REPETITIONS = 100
/** Time after the response that still counts, to include garbage collection. */
const AFTERWARDS_MS = 500
/**
 * geth updates its log index after a start. It counts as idle once it uses less than `cpuMs` in one interval.
 */
const IDLE = { intervalMs: 1_000, cpuMs: 20 }
const IDLE_TIMEOUT_MS = 120_000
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
  async run({ quick, flags, log }) {
    const blocks = integerFlag(flags, 'blocks', quick ? 64 : 1_024)
    const rounds = integerFlag(flags, 'rounds', quick ? 1 : 5)
    const times = integerFlag(flags, 'again', REPETITIONS)
    const { servers, stop } = await startServers(blocks, log)
    try {
      const cells = servers.map((server): Cell => ({ server, first: [], again: [] }))
      for (let round = 1; round <= rounds; round++) {
        const responses: unknown[] = []
        for (const cell of cells) responses.push(...(await measureOnce(cell, { blocks, times })))
        for (const response of responses) assert.deepEqual(response, responses[0], 'all responses are equal')
        log(`round ${round} of ${rounds}`)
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
  const query = () => result(server.url, 'eth_feeHistory', [toHex(blocks), 'latest', PERCENTILES])
  await server.restart()
  await waitFor(`${server.name} to respond`, READY_MS, () => result(server.url, 'eth_blockNumber'))
  await waitFor(`${server.name} to become idle`, IDLE_TIMEOUT_MS, () => isIdle(server))
  const responses: unknown[] = []
  first.push(await cpuMs(server, async () => responses.push(await query())))
  const repeated = await cpuMs(server, async () => {
    for (let n = 1; n < times; n++) await query()
    responses.push(await query())
  })
  again.push(repeated / times)
  return responses
}

async function isIdle(server: FeesServer): Promise<true | undefined> {
  const before = cpuOf(server)
  await sleep(IDLE.intervalMs)
  return cpuOf(server) - before < IDLE.cpuMs ? true : undefined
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
