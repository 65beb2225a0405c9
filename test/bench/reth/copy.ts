/**
 * Compares the CPU time of all processes for the full state from reth's database with that for the same state from geth
 * by snap/1. Both nodes have the same chain, and one master follows geth. In each round, a new replica syncs from each
 * source. It is measured from its start, less what a replica that syncs nothing takes to start.
 */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import type { BenchOptions, BenchRow } from '#test/bench/bench.ts'
import { usageOfTree } from '#test/bench/process-tree.ts'
import { type PoolMember, startPool, SYNC_PROGRESS_METRIC } from '#test/e2e/geth/attached/pool.ts'
import { startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { DrivenClient } from '#test/e2e/geth/driven-client.ts'
import { needs, RETH } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'

/** An unoptimised reth takes too long to start with a larger genesis. */
const SIZE = { accounts: 50_000, slots: 200_000 }
const ROUNDS = { quick: 3, full: 9 }
const WAIT_MS = 600_000
const IDLE_MS = 1_500
const PERSIST_AT_ONCE = ['--engine.persistence-threshold', '0', '--engine.memory-block-buffer-target', '0']

/** Measures both sources alternately. `ratio` is the median for reth's database ÷ the median for snap/1. */
export async function measureCopy({
  quick,
  log,
}: Pick<BenchOptions, 'quick' | 'log'>): Promise<{ rows: BenchRow[]; ratio: number }> {
  const { skip } = needs('geth', 'reth-binary')
  if (skip !== undefined) throw new Error(skip)
  const rounds = quick ? ROUNDS.quick : ROUNDS.full
  await using stack = new AsyncDisposableStack()

  log(`starting geth and reth with ${SIZE.accounts} accounts and ${SIZE.slots} slots`)
  const rig = await startAttachedRig({ ...SIZE, seed: 'copy', history: 4, finalityLag: 2, payments: 1 })
  stack.defer(rig.stop)
  const { net, blocks, chain } = rig.network
  // Writing the genesis would exceed the time that a node may take to start.
  const datadir = join(net.dir, `node${net.nodes.length}`)
  const init = ['init', '--chain', net.genesisFile, '--datadir', datadir, '--log.file.max-files', '0']
  await promisify(execFile)(RETH as string, init)
  const reth = await net.addNode({ kind: 'reth', args: PERSIST_AT_ONCE })
  const follower = new DrivenClient(reth, net, blocks)
  stack.defer(() => follower.stop())
  follower.announce({ index: 0, block: chain.at(-1) ?? assert.fail('the chain has blocks'), finality: {} })
  await waitFor('reth to import the chain', WAIT_MS, () => follower.isUpToDate || undefined)
  const pool = await startPool(rig.socket)
  stack.defer(pool.stop)

  const sources = {
    none: ['--state=from-replicas'],
    // Without this option, the replica would find reth's database.
    'geth by snap/1': ['--state=from-node', '--reth-datadir=/nonexistent'],
    "reth's database": ['--state=from-node', `--reth-datadir=${reth.settings.dir}`],
  }
  const others = [rig.client.node.pid, reth.pid, pool.master.process.pid, pool.feedHost.pid]
  const cpuSecondsOf = (pids: readonly (number | undefined)[]): number =>
    pids.reduce<number>(
      (sum, pid) => sum + usageOfTree(pid ?? assert.fail('a process has ended')).cpuSeconds,
      0,
    )
  const seconds = new Map<string, number[]>()
  let leaves = 0
  for (let round = 0; round < rounds; round++)
    for (const [i, [source, options]] of Object.entries(sources).entries()) {
      const before = cpuSecondsOf(others)
      const replica = await pool.replica(`r${round}${i}`, '--sync-duty-cycle=100', ...options)
      await (source === 'none' ? sleep(IDLE_MS) : untilSyncedFrom(source, replica))
      const used = cpuSecondsOf([...others, replica.process.pid]) - before
      seconds.set(source, [...(seconds.get(source) ?? []), used])
      log(`${source}: ${used.toFixed(2)} s of CPU`)

      if (source !== 'none') leaves = await waitFor('the count of leaves', WAIT_MS, () => leavesOf(replica))
      await replica.process.kill('SIGKILL')
    }

  const medianOf = (source: string): number => {
    const sorted = (seconds.get(source) ?? []).toSorted((a, b) => a - b)
    return ((sorted[(rounds - 1) >> 1] as number) + (sorted[rounds >> 1] as number)) / 2
  }
  const rowOf = (server: string) => ({
    what: 'full state, for each key',
    server,
    us: (1e6 * (medianOf(server) - medianOf('none'))) / leaves,
    keys: leaves,
  })
  const file = rowOf("reth's database")
  const snap = rowOf('geth by snap/1')
  return { rows: [file, snap], ratio: file.us / snap.us }
}

async function untilSyncedFrom(source: string, { process }: PoolMember): Promise<void> {
  const line = await waitFor('state sync', WAIT_MS, () => /state sync complete.*/.exec(process.log)?.[0])
  assert.equal(line.includes('P2P port'), source.includes('snap/1'), `the state came from ${source}`)
}

/** A thread reports its metrics only once a second. */
async function leavesOf({ metric }: PoolMember): Promise<number | undefined> {
  if ((await metric(SYNC_PROGRESS_METRIC)) !== 1) return undefined
  return metric('drover_replica_state_sync_leaves_total')
}
