/** The servers that `workload` compares on one chain: its geth, Drover with default settings, and optional others. */
import assert from 'node:assert/strict'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import type { Hex } from '#base/lib/bytes.ts'
import type { BenchRow } from '#test/bench/bench.ts'
import type { BuiltBlock } from '#test/e2e/geth/devnet.ts'
import type { GethNode } from '#test/e2e/geth/node.ts'
import type { Bed, Chain } from './bed.ts'
import type { Server } from './cpu.ts'
import { Deployment, type Member, metricOf, pidsOf, type Servers } from './deployment.ts'
import { diskReadBytes, untilIdle } from './meter.ts'
import type { Targets } from './requests.ts'
import { type Reth, startReth } from './reth.ts'
import { ratioOf, RoundRepeater } from './rounds.ts'

/** The names of this checkout's servers, and of those of `--beside`. */
export const DROVER = 'Drover'
export const BESIDE = 'beside'
/** A round in which a replica has read from disk is repeated, but only this often on a chain. */
const REPEATS_MAX = 8

export interface RigPlan {
  readonly rounds: number
  /** The result of `bundleCheckout`. */
  readonly beside: string | undefined
  readonly log: (line: string) => void
}

export interface ChainPlan extends RigPlan {
  readonly runDir: string
}

export interface Subject extends Server {
  readonly webSocket: string
}

export class Rig {
  readonly deployment: Deployment
  readonly geth: Subject
  /** This checkout's servers, and then those of the other checkout. */
  readonly drovers: readonly [Subject, ...Subject[]]
  readonly prng: Prng = createPrng('requests')
  readonly repeater: RoundRepeater
  readonly #servers: readonly Servers[]
  #reth: Reth | undefined
  #nodeRequests: Record<string, number> = {}

  private constructor(deployment: Deployment, servers: readonly [Servers, ...Servers[]]) {
    const { node, nodeWebSocket } = deployment
    const [own, ...others] = servers
    this.deployment = deployment
    this.geth = { server: 'geth', url: node.http, webSocket: nodeWebSocket, pids: [node.pid as number] }
    this.drovers = [subjectOf(own, DROVER), ...others.map((other) => subjectOf(other, BESIDE))]
    this.repeater = new RoundRepeater(REPEATS_MAX, () =>
      diskReadBytes(this.drovers.flatMap(({ pids }) => pids)),
    )
    this.#servers = servers
  }

  /**
   * Adds the servers to a deployment that has one master.
   *
   * @param options.history whether the replicas backfill the bed's blocks
   */
  static async start(
    deployment: Deployment,
    { beside, log }: RigPlan,
    options: { readonly history: boolean },
  ): Promise<Rig> {
    log('filling replicas')
    const servers = await Promise.all([
      startServers(deployment, 'own', { ...options, cache: true }),
      ...(beside === undefined
        ? []
        : [startServers(deployment, 'beside', { ...options, cache: true, project: beside })]),
    ])
    await deployment.checkFeed(deployment.blocks)

    const rig = new Rig(deployment, servers)
    rig.#nodeRequests = await nodeRequests(deployment)
    log(rig.drovers.map(({ server, pids }) => `processes of ${server}: ${pids.join(', ')}`).join('; '))
    return rig
  }

  /** Starts a node, a master and the servers on a chain of their own, in the subdirectory `name`. `stack` stops them. */
  static async startChain(
    name: string,
    plan: ChainPlan & { readonly chain: Chain },
    stack: AsyncDisposableStack,
  ): Promise<Rig> {
    const runDir = join(plan.runDir, name)
    mkdirSync(runDir)
    const deployment = await Deployment.start('witness', { bed: plan.chain, runDir }, stack)
    await deployment.addMaster()
    await deployment.advance(1)
    return Rig.start(deployment, plan, { history: false })
  }

  /** geth, which is the baseline of the others, then reth if it has joined, and then `drovers`. */
  get servers(): Server[] {
    return [this.geth, ...(this.#reth ? [this.#reth] : []), ...this.drovers]
  }

  /** Adds reth in the new directory `dir`. */
  async addReth(
    binary: string,
    options: { readonly bed: Bed; readonly dir: string },
    stack: AsyncDisposableStack,
  ): Promise<void> {
    this.#reth = stack.use(await startReth(binary, this.deployment, options))
  }

  /** Moves every server's head by `count` of the bed's blocks. Waits until they have their state in memory, and are idle. */
  async nextBlock(count = 1): Promise<void> {
    for (const block of await this.deployment.advance(count)) await this.#reth?.follow(block)
    for (const servers of this.#servers) await this.deployment.untilServed(servers)
    this.deployment.readStores()
    await untilIdle([...this.deployment.pids, ...(this.#reth?.pids ?? [])])
  }

  /** @throws if the node has served a request for Drover. No header shows that a replica has fetched state or blocks. */
  async checkNodeUnused(): Promise<void> {
    assert.deepEqual(await nodeRequests(this.deployment), this.#nodeRequests, 'the node has served requests')
  }
}

/** Returns the rows of a measurement, with one that divides Drover by the other checkout, and logs their ratios. */
export function reportRows(
  results: readonly { readonly row: BenchRow; readonly us: readonly number[] }[],
  log: (line: string) => void,
): BenchRow[] {
  const rows = results.map(({ row }) => row)
  const [own, other] = [DROVER, BESIDE].map((name) => results.find(({ row }) => row.server === name))
  assert.ok(own, 'every measurement includes Drover')
  const { what } = own.row
  if (other) rows.push({ what, server: `${DROVER} ÷ ${BESIDE}`, ...ratioOf(own.us, other.us) })

  const ratios = rows.slice(1).map(({ server, ratio }) => `${server} ${Number(ratio).toFixed(2)}`)
  log(`${what}: ${ratios.join('; ')}`)
  return rows
}

/** Returns what requests can refer to, in the newest `count` blocks. */
export async function targetsOf(
  { node, blocks }: { readonly node: GethNode; readonly blocks: readonly BuiltBlock[] },
  bed: Bed,
  count: number,
): Promise<Targets> {
  const recent = blocks.slice(-count)
  const fetched = await Promise.all(recent.map(({ hash }) => node.rpc('eth_getBlockByHash', hash, false)))
  const hashes = (fetched as { transactions: Hex[] }[]).map((block) => block.transactions)
  const numbers = recent.map(({ number }) => number)
  const headHash = (blocks.at(-1) as BuiltBlock).hash
  return { ...bed, blocks: numbers, transactions: hashes.flat(), newest: hashes.at(-1) ?? [], headHash }
}

async function startServers(
  deployment: Deployment,
  id: string,
  options: Parameters<Deployment['addServers']>[1],
): Promise<Servers> {
  const servers = await deployment.addServers(id, options)
  const { replica } = servers
  // A new process does not hold the memory that filling the store took.
  await replica.process.stop()
  await replica.process.start()
  await deployment.untilServed(servers)
  return servers
}

function subjectOf(servers: Servers, server: string): Subject {
  const { url } = servers.gateway
  return { server, url, webSocket: url.replace('http', 'ws'), pids: pidsOf(servers) }
}

/**
 * Counts the requests that the node has served for callers and replicas, by cause. Checks are left out, because a
 * gateway makes one for the first finalized block, if its replica joined after that block.
 */
async function nodeRequests({ masters: [master] }: Deployment): Promise<Record<string, number>> {
  const counts: Record<string, number> = {}
  for (const cause of ['forwarded', 'fetch', 'backfill', 'sample'])
    counts[cause] = await metricOf(master as Member, `drover_master_client_requests_total{cause="${cause}"}`)
  return counts
}
