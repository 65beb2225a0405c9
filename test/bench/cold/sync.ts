/**
 * Measures a state sync at full speed from a geth whose tables are on the slow disk. The state has the shape of the
 * scale benchmark's, because geth seeks once for each contract and code, and the workload's bed has few of either.
 */
import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { toHex } from '#base/lib/bytes.ts'
import type { BenchRow } from '#test/bench/bench.ts'
import { median } from '#test/bench/load.ts'
import { slotValue } from '#test/bench/m1/world.ts'
import { addressOf, codeOf, shapeOf } from '#test/bench/scale/state.ts'
import { addNode, type Bed, saveDatabase } from '#test/bench/workload/bed.ts'
import { type Member, metricOf } from '#test/bench/workload/deployment.ts'
import { keep } from '#test/bench/workload/keep.ts'
import { stateSyncFlag } from '#test/bench/workload/other-checkout.ts'
import { ratioOf, takeTurns } from '#test/bench/workload/rounds.ts'
import { type Alloc, Devnet, genesisJson } from '#test/e2e/geth/devnet.ts'
import { type Checkout, dataDirOf, deploy, type Rig, startColdNode } from './rig.ts'
import { diskColumns, type DiskUsage } from './slow-disk.ts'

const POLL_MS = 10
const TIMEOUT_MS = 600_000

interface Sample extends DiskUsage {
  readonly ms: number
  readonly entries: number
}

/** Returns a row for each checkout's sync of about `entries` accounts and slots. Ratios are to the other checkout. */
export async function measureSync(entries: number, base: Rig): Promise<BenchRow[]> {
  const rig = { ...base, bed: await openSyncBed(entries, base) }
  await using stack = new AsyncDisposableStack()
  rig.log('starting clusters')
  const replicas = await Promise.all(rig.checkouts.map((checkout) => attach({ ...rig, ...checkout }, stack)))
  const rounds: Sample[][] = []
  for (let round = 0; round < rig.rounds; round++) {
    const samples = await takeTurns(round, replicas, (sync) => sync())
    rig.log(
      `sync: ${samples.map(({ ms, reads }) => `${ms.toFixed(0)} ms and ${reads} reads`).join(' beside ')}`,
    )
    rounds.push(samples)
  }
  const samplesOf = (i: number) => rounds.map((round) => round[i] as Sample)
  const timesOf = (i: number) => samplesOf(i).map(({ ms }) => ms)
  return rig.checkouts.map(({ server }, i) => ({
    what: 'sync',
    server,
    ms: median(timesOf(i)),
    ...(replicas.length > 1 ? ratioOf(timesOf(i), timesOf(1)) : {}),
    ...diskColumns(samplesOf(i)),
    disk_ms: median(samplesOf(i).map(({ busyMs }) => busyMs)),
    'reads/1000 entries': median(samplesOf(i).map((one) => (1_000 * one.reads) / one.entries)),
  }))
}

/** Starts a cluster, and returns a function that measures a sync of its replica. */
async function attach(rig: Rig & Checkout, stack: AsyncDisposableStack) {
  const { deployment } = await deploy('witness', rig, stack)
  const replica = await deployment.addEmptyReplica('r1')
  await replica.process.stop()
  return () => syncOnce(replica, rig)
}

async function syncOnce(replica: Member, rig: Rig & Checkout): Promise<Sample> {
  await using turn = new AsyncDisposableStack()
  const node = await startColdNode(rig, turn)
  const { enode } = (await node.rpc('admin_nodeInfo')) as { enode: string }
  rmSync(join(dataDirOf(replica), 'synced-state'), { recursive: true, force: true })
  const process = replica.process.withArgs(stateSyncFlag(rig.project), '--state-sync-enode', enode)
  const logFrom = process.log.length
  const deadlineMs = performance.now() + TIMEOUT_MS
  const timeOf = async (line: string): Promise<number> => {
    for (; !process.log.includes(line, logFrom); await sleep(POLL_MS))
      assert.ok(process.isRunning && performance.now() < deadlineMs, `no "${line}" in:\n${process.log}`)
    return performance.now()
  }
  turn.defer(() => process.stop())
  using slow = rig.disk.slowDown(rig.delayMs)
  const [, startMs] = await Promise.all([process.start(), timeOf('starting state sync')])
  const ms = (await timeOf('state sync complete')) - startMs
  const usage = slow.usage()
  return { ...usage, ms, entries: await metricOf(replica, 'drover_replica_state_sync_leaves_total') }
}

async function openSyncBed(entries: number, { bed, log }: Rig): Promise<Bed> {
  const dir = `${bed.dir}-sync-${entries}`
  await keep(dir, async (result, scratch) => {
    log(`initialising geth with ${entries} accounts and slots once, which are kept in ${dir}`)
    const net = Devnet.open(scratch)
    writeFileSync(net.genesisFile, JSON.stringify(genesisJson(allocOf(entries))))
    const node = await addNode(net, ['--ipcdisable'])
    try {
      await net.produce()
      await saveDatabase(net, await net.produce(), result)
    } finally {
      await node.stop('SIGKILL')
    }
  })
  return { ...bed, dir, nextBlocks: [] }
}

/** No two contracts share keys or values, and codes are random, so that geth's tables do not compress unduly. */
function allocOf(entries: number): Alloc {
  const { accounts, codes, groups } = shapeOf(entries)
  const digits = (seed: string, outputLength: number): string => hash('shake128', seed, { outputLength })
  const alloc: Alloc = {}
  for (let i = 0; i < accounts; i++) {
    const slots = groups.find(({ first, count }) => i < first + count)?.slots ?? 0
    const storage: Record<string, string> = {}
    for (let slot = 0; slot < slots; slot++)
      storage[`0x${digits(`${i} ${slot}`, 32)}`] = toHex(slotValue(i, slot, 0))
    // A code is fetched once, so further contracts need none.
    const code = i < codes ? `0x00${digits(`code ${i}`, codeOf(i).length)}` : '0x'
    alloc[toHex(addressOf(i))] = { nonce: '0x1', balance: `0x1${digits(`balance ${i}`, 6)}`, code, storage }
  }
  return alloc
}
