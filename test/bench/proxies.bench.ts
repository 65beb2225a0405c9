/**
 * Compares the ways to serve callers from two geth nodes: HAProxy, two proxyd, and Drover. All get the same
 * requests and the same faults. docs/reference/benchmarks.md describes the method.
 *
 *   --keep DIR     works in this new directory, and leaves the configurations and logs there
 */
import { join } from 'node:path'
import type { Cluster } from '#test/support/cluster.ts'
import { gethVersionOf } from '#test/support/geth-version.ts'
import { result } from '#test/support/json-rpc.ts'
import { GETH, needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { exitWithError } from '#tools/lib/flags.ts'
import type { Bench } from './bench.ts'
import {
  addCapacity,
  announcePrepared,
  type Chain,
  headOf,
  startChain,
  untilAt,
  WAIT_MS,
} from './proxies/chain.ts'
import { diskMb, measureRequests } from './proxies/costs.ts'
import { addReplica, startDrover, untilFull } from './proxies/drover.ts'
import { type FaultResult, runFaults } from './proxies/faults.ts'
import { startRivals } from './proxies/rivals.ts'
import { openBed } from './workload/bed.ts'
import { createRunDir } from './workload/run-dir.ts'

const PLANS = {
  quick: { fullBlocks: 8, jitRounds: 1, warmUpRounds: 1, rounds: 1, calmMs: 5_000, machines: [0] },
  full: { fullBlocks: 24, jitRounds: 18, warmUpRounds: 2, rounds: 5, calmMs: 10_000, machines: [0, 1] },
}

/** A unit of read capacity, which is a node or a replica. */
interface Unit {
  readonly blockCpuMs: number
  readonly diskMb: number
  /** Seconds until a new one serves the head, and until it has all its data. */
  readonly servesS: number
  readonly completeS: number
}

export const bench: Bench = {
  name: 'proxies',
  summary:
    'two geth nodes behind HAProxy, behind two proxyd and behind Drover, with the same callers and faults',
  flags: ['keep'],
  async run({ quick, flags, log }) {
    const missing =
      process.platform === 'linux'
        ? needs('geth', 'haproxy').skip
        : 'it reads CPU times from the /proc of Linux'
    if (missing !== undefined) exitWithError('bench proxies', missing)
    const plan = { ...PLANS[quick ? 'quick' : 'full'], log }
    const bed = await openBed('quick', log)
    const dir = createRunDir(flags['keep'])
    await using ends = new AsyncDisposableStack()

    log('starting the nodes, and filling the replicas')
    const chain = await startChain({ bed, dir, fullBlocks: plan.fullBlocks }, ends)
    const drover = await startDrover(chain, dir, ends)
    log('measuring blocks, and the time to add capacity')
    const replica = await measureReplica(chain, drover.cluster)
    const node = await measureNode(chain)

    const { setups: rivals, omitted } = await startRivals(chain, dir, ends)
    const setups = [...rivals, drover]
    log('measuring the CPU time of requests')
    const us = await measureRequests(chain, setups, plan)
    const results = await runFaults(chain, setups, plan)

    for (const line of omitted) log(line)
    return {
      rows: setups.map((setup, i) => ({
        what: 'two geth',
        server: setup.name,
        ...faultColumns(results[i] as FaultResult),
        'CPU per request, µs': Math.round(us[i] as number),
        ...unitColumns(setup === drover ? replica : node),
      })),
      more: { leaves: bed.leaves, geth: gethVersionOf(GETH) ?? 'unknown' },
    }
  },
}

async function measureReplica(chain: Chain, cluster: Cluster): Promise<Unit> {
  const { url, process } = cluster.replicas[0] as Cluster['replicas'][number]
  const blockCpuMs = await announcePrepared(chain, { url, pid: process.pid as number })
  await using ends = new AsyncDisposableStack()
  const seconds = startStopwatch()
  const replica = await addReplica(cluster, ends)
  await untilServing(replica.url, chain)
  const servesS = seconds()
  await untilFull(replica)
  const completeS = seconds()
  await replica.process.stop()
  return { blockCpuMs, servesS, completeS, diskMb: diskMb(join(cluster.dir, replica.id)) }
}

async function measureNode(chain: Chain): Promise<Unit> {
  const seconds = startStopwatch()
  const node = await addCapacity(chain)
  await untilServing(node.http, chain)
  const servesS = seconds()
  await node.stop()
  return { blockCpuMs: chain.blockCpuMs, servesS, completeS: servesS, diskMb: diskMb(node.settings.dir) }
}

/** Waits until a server has the head, and reads its state correctly. */
async function untilServing(url: string, { bed, network }: Chain): Promise<void> {
  const balanceAt = (server: string) => result(server, 'eth_getBalance', [bed.traders[0], 'latest'])
  const expected = await balanceAt(network.builder.http)
  await untilAt(url, await headOf(network.builder.http))
  await waitFor(`the state at ${url}`, WAIT_MS, async () => (await balanceAt(url)) === expected || undefined)
}

function startStopwatch(): () => number {
  const startMs = performance.now()
  return () => (performance.now() - startMs) / 1_000
}

function faultColumns({ counts, slowestMs, headDelayMs, failedWithoutNodes }: FaultResult) {
  return {
    requests: counts.requests + counts.failed,
    'steps back': counts.stepsBack,
    'blocks denied': counts.shownButUnknown,
    failed: counts.failed,
    'slowest, s': (slowestMs / 1_000).toFixed(1),
    'head delay, ms': Math.round(headDelayMs),
    'failed without nodes': `${Math.round(100 * failedWithoutNodes)} %`,
  }
}

function unitColumns({ blockCpuMs, diskMb, servesS, completeS }: Unit) {
  const complete = completeS > servesS ? ` (complete: ${completeS.toFixed(1)})` : ''
  return {
    'CPU per block, ms': Math.round(blockCpuMs),
    'disk, MB': Math.round(diskMb),
    'time to add, s': `${servesS.toFixed(1)}${complete}`,
  }
}
