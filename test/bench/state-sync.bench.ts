/**
 * Benchmark: one replica repeatedly syncs the full state from a real geth. Blocks keep arriving, so each
 * round also compares geth's block import time during the sync and right after it.
 */
import { readdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { bytesOnDisk } from '#store/lmdb/data-file.ts'
import { SYNC_PROGRESS_METRIC, type Pool, type PoolMember, startPool } from '#test/e2e/geth/attached/pool.ts'
import { type AttachedRig, startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { integerFlag } from '#tools/flags.ts'
import type { Bench, BenchRow } from './bench.ts'

const SAMPLE_INTERVAL_MS = 100
const SAMPLES_MAX = 6_000

export const bench: Bench = {
  name: 'state-sync',
  summary:
    "state sync from geth: speed, size, memory, accuracy of the ETA, and the effect on geth's block imports",
  flags: ['accounts', 'rounds'],
  async run({ quick, flags, log }) {
    const accounts = integerFlag(flags, 'accounts', quick ? 20_000 : 100_000)
    const rounds = integerFlag(flags, 'rounds', quick ? 1 : 2)
    await using stack = new AsyncDisposableStack()
    const chain = { seed: 'copy', history: 12, finalityLag: 8, blockTimeMs: 250 }
    const rig = await startAttachedRig({ accounts, slots: 3 * accounts, ...chain })
    stack.defer(rig.stop)
    const pool = await startPool(rig.socket)
    stack.defer(pool.stop)
    rig.network.begin()
    const all: Round[] = []
    for (let round = 1; round <= rounds; round++) {
      log(`round ${round}`)
      for (const load of [100, 10]) all.push(await syncOnce(load, rig, pool))
    }
    return { rows: [...Map.groupBy(all, ({ load }) => load)].map(([load, some]) => rowOf(load, some)) }
  },
}

type Round = Awaited<ReturnType<typeof syncOnce>>

async function syncOnce(load: number, rig: AttachedRig, pool: Pool) {
  const replica = await pool.replica('r1', '--state=sync', '--sync-duty-cycle', `${load}`)
  const startNs = stateSyncCpuNs(replica)
  const samples = await sampleProgress(replica)
  const [fromMs, toMs] = [samples[0]?.atMs ?? 0, performance.now()]
  const leaves = await replica.metric('drover_replica_state_sync_leaves_total')
  const us = (stateSyncCpuNs(replica) - startNs) / 1_000 / leaves
  await sleep(toMs - fromMs)
  await replica.process.stop()
  const path = join(replica.dataPath, 'synced-state')
  const bytes = bytesOnDisk(path) / leaves
  rmSync(path, { recursive: true })
  // The ETA has a resolution of one second, so it is meaningless during the last two.
  const comparable = samples.filter(({ share, atMs }) => share >= 0.05 && toMs - atMs > 2_000)
  return {
    load,
    us,
    bytes,
    looks: samples,
    perSecond: (1_000 * leaves) / (toMs - fromMs),
    estimates: comparable.map(({ leftSeconds, atMs }) => (1_000 * leftSeconds) / (toMs - atMs)),
    during: importsMs(rig, fromMs, toMs),
    after: importsMs(rig, toMs, 2 * toMs - fromMs),
  }
}

/** Samples the progress, ETA and memory of a state sync until it completes. */
async function sampleProgress(replica: PoolMember) {
  const samples = []
  for (let i = 0; i < SAMPLES_MAX; i++, await sleep(SAMPLE_INTERVAL_MS)) {
    const share = await replica.metric(SYNC_PROGRESS_METRIC)
    if (share === 1) return samples
    const leftSeconds = await replica.metric('drover_replica_state_sync_remaining_seconds')
    const status = readFileSync(`/proc/${replica.process.pid}/status`, 'utf8')
    const mb = Number(/RssAnon:\s*(\d+)/.exec(status)?.[1]) / 1_000
    if (share >= 0) samples.push({ share, leftSeconds, mb, atMs: performance.now() })
  }
  throw new Error(`state sync did not complete:\n${replica.process.log}`)
}

function stateSyncCpuNs({ process: { pid } }: PoolMember): number {
  const read = (task: string, file: string): string =>
    readFileSync(`/proc/${pid}/task/${task}/${file}`, 'utf8')
  const thread = readdirSync(`/proc/${pid}/task`).find((task) => read(task, 'comm').startsWith('state-sync'))
  return Number.parseInt(read(thread ?? '', 'schedstat'), 10)
}

/** Lists the time from the announcement of each block until it became the node's head. */
function importsMs({ network, client }: AttachedRig, fromMs: number, toMs: number): number[] {
  return [...client.headAtMs].flatMap(([hash, headMs]) => {
    const builtMs = network.builtAtMs.get(hash) ?? 0
    return builtMs >= fromMs && headMs < toMs ? headMs - builtMs : []
  })
}

function rowOf(load: number, rounds: readonly Round[]): BenchRow {
  const mean = (of: (round: Round) => number | number[]): number => {
    const values = rounds.flatMap(of)
    return values.reduce((sum, value) => sum + value, 0) / values.length
  }
  const highestMb = (upTo: number): number =>
    mean(({ looks }) => Math.max(...looks.filter(({ share }) => share <= upTo).map(({ mb }) => mb)))
  const estimates = rounds.flatMap((round) => round.estimates).sort((a, b) => a - b)
  return {
    what: `--sync-duty-cycle ${load}`,
    server: 'replica',
    us: mean(({ us }) => us),
    'leaves/s': Math.round(mean(({ perSecond }) => perSecond)),
    'bytes/leaf': mean(({ bytes }) => bytes),
    'MB at half': highestMb(0.5),
    'MB at end': highestMb(1),
    'ETA ÷ actual':
      estimates.length === 0 ? '' : `${estimates[0]?.toFixed(1)} to ${estimates.at(-1)?.toFixed(1)}`,
    blocks: rounds.flatMap(({ during }) => during).length,
    'import ÷ without': mean(({ during }) => during) / mean(({ after }) => after),
  }
}
