/** Measures the time from the start of a new on-demand replica to its first call, on a small state and on ten times that. */
import assert from 'node:assert/strict'
import type { BenchRow } from '#test/bench/bench.ts'
import { median } from '#test/bench/load.ts'
import { ratioOf, takeTurns } from '#test/bench/workload/rounds.ts'
import { startPool, untilStateSynced } from '#test/e2e/geth/attached/pool.ts'
import { startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'

const SMALL_ACCOUNTS = { quick: 5_000, full: 50_000 }
const SLOTS_PER_ACCOUNT = 3
const BALANCE_OF = '0x70a08231'
const WAIT_MS = 30_000

export interface Plan {
  readonly isQuick: boolean
  readonly rounds: number
  readonly log: (line: string) => void
}

/** Returns the median ratio of the two times. @throws if a call is wrong, or has reached the node */
export async function measureFirstCall({
  isQuick,
  rounds,
  log,
}: Plan): Promise<{ readonly ratio: number; readonly rows: readonly BenchRow[] }> {
  await using stack = new AsyncDisposableStack()
  const small = SMALL_ACCOUNTS[isQuick ? 'quick' : 'full']
  const sizes = [small, 10 * small]
  const clusters: Awaited<ReturnType<typeof startCluster>>[] = []
  for (const accounts of sizes) {
    log(`filling a complete replica with ${accounts} accounts`)
    clusters.push(await startCluster(accounts, stack))
  }
  const times: number[][] = []
  // The first round fills the compile cache, and is left out.
  for (let round = 0; round <= rounds; round++)
    times.push(await takeTurns(round, clusters, (timeNewReplica) => timeNewReplica(round)))
  const columns = sizes.map((_, i) => times.slice(1).map((round) => round[i] as number))
  const rows = columns.map((column, i) => ({
    what: 'first call',
    server: `${(1 + SLOTS_PER_ACCOUNT) * (sizes[i] as number)} accounts and slots`,
    ms: Math.round(median(column)),
    ...ratioOf(column, columns[0] as number[]),
  }))
  return { ratio: rows[1]?.ratio as number, rows }
}

/** Starts a cluster with one complete replica. Returns a function that times one more replica, in milliseconds. */
async function startCluster(accounts: number, stack: AsyncDisposableStack) {
  const slots = SLOTS_PER_ACCOUNT * accounts
  const rig = await startAttachedRig({ accounts, slots, seed: 1, history: 4, finalityLag: 2 })
  stack.defer(() => rig.stop())
  const pool = await startPool(rig.socket, () => [], 'gossip')
  stack.defer(() => pool.stop())
  for (let i = 0; i < 4; i++) await rig.network.block()
  await untilStateSynced(await pool.replica('r1', '--state=sync', '--sync-duty-cycle=100'))
  const nodeCalls = (): Promise<number> => pool.master.metric('drover_master_forwarded_calls_total')
  return async (round: number): Promise<number> => {
    const data = BALANCE_OF + rig.world.holder(round).slice(2).padStart(64, '0')
    const call = ['eth_call', [{ to: rig.world.token, data }, 'latest']] as const
    const [expected, before] = await Promise.all([result(rig.twin, ...call), nodeCalls()])
    const startMs = performance.now()
    const replica = await pool.replica(`new${round}`, '--state=on-demand')
    const output = await waitFor('the first call', WAIT_MS, () => result(replica.url, ...call))
    const elapsedMs = performance.now() - startMs
    await replica.process.stop()
    assert.equal(output, expected)
    assert.ok(round === 0 || (await nodeCalls()) === before, 'the new replica has asked the node')
    return elapsedMs
  }
}
