/**
 * Takes clusters through new blocks and reorgs under continuous reads. Several clusters, each on its own node,
 * share one chain. The chain moves only when all of them serve its head, so a slow machine makes the run
 * longer but does not leave a cluster outside its node's windows.
 */
import assert from 'node:assert/strict'
import type { AttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { type Cluster, startCluster } from '#test/support/cluster.ts'
import { result } from '#test/support/json-rpc.ts'
import { sized } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { untilLinked } from '#test/support/wait-for-links.ts'
import { Reader, type Reads } from './reads.ts'

/** Options for a rig whose safe block is below the deepest reorg. */
export const RIG = { accounts: 2_000, slots: 2_100, history: 30, finalityLag: 12, payments: 1 }
/** The depth of each change of head; 0 is a new block. */
export const MOVES = sized([0, 1, 5], [0, 0, 1, 0, 3, 0, 0, 5, 1, 1, 0, 2, 0, 4, 0, 0])
const HEAD_MS = 60_000
const REQUEST_TIMEOUT_MS_MAX = 300_000

export interface Subject {
  /** The value of `--client`. */
  readonly client: string
  isOffered(method: string): boolean
  readonly replicaOptions?: readonly string[]
}

export type Followed = PromiseSettledResult<Reads>

/** Runs a cluster on each node, and returns their outcomes in order. One that fails does not stop the others. */
export async function followThroughReorgs(
  rig: AttachedRig,
  subjects: readonly Subject[],
): Promise<Followed[]> {
  const runs = subjects.map((subject) => new Run(rig, subject))
  try {
    await Promise.all(runs.map((run) => run.start()))
    for (const depth of MOVES) {
      await (depth === 0 ? rig.network.block() : rig.network.reorg(depth))
      const atClient = rig.waitForSync()
      await Promise.all([atClient, ...runs.map((run) => run.reachHead(atClient))])
    }
    return await Promise.allSettled(runs.map((run) => run.finish()))
  } finally {
    await Promise.all(runs.map((run) => run.stop()))
  }
}

/** Returns true if the gateway's head is the newest block of the chain, and otherwise undefined, for `waitFor`. */
export async function servesTip(gateway: string, { network }: AttachedRig): Promise<true | undefined> {
  const head = (await result(gateway, 'eth_getBlockByNumber', ['latest', false])) as { hash: string }
  return head.hash === network.chain.at(-1)?.hash || undefined
}

/** One cluster and its reads. After a failure it takes no further steps, and `finish` reports the failure. */
class Run {
  readonly #rig: AttachedRig
  readonly #subject: Subject
  #cluster: Cluster | undefined
  #reader: Reader | undefined
  #failure: unknown

  constructor(rig: AttachedRig, subject: Subject) {
    this.#rig = rig
    this.#subject = subject
  }

  start(): Promise<void> {
    return this.#step(async () => {
      const { client, isOffered, replicaOptions = [] } = this.#subject
      this.#cluster = await startCluster({
        client,
        genesisFile: this.#rig.genesisFile,
        replicas: 1,
        // A read may be held for as long as this test waits for the head.
        gatewayOptions: ['--request-timeout', `${Math.min(scaled(HEAD_MS), REQUEST_TIMEOUT_MS_MAX)}ms`],
        replicaOptions: ['--rpc-threads', '1', '--min-free-disk', '0', ...replicaOptions],
      })
      await this.#waitForHead()
      await untilLinked(this.#cluster.gateway.url)
      this.#reader = new Reader(this.#cluster.gateway.url, this.#rig, isOffered)
    })
  }

  reachHead(atClient: Promise<void>): Promise<void> {
    return this.#step(async () => this.#reader?.readThrough(atClient, () => this.#waitForHead()))
  }

  async finish(): Promise<Reads> {
    let reads: Reads | undefined
    await this.#step(async () => void (reads = this.#reader?.assertCorrect()))
    if (reads !== undefined) return reads
    const { master, replicas = [], gateway } = this.#cluster ?? {}
    const logs = [master, replicas[0]?.process, gateway?.process].map((process) => process?.log.slice(-1_500))
    throw new Error(`${String(this.#failure)}\n${logs.join('\n')}`)
  }

  async stop(): Promise<void> {
    await this.#cluster?.stop()
  }

  async #waitForHead(): Promise<void> {
    const { gateway, master } = this.#cluster ?? assert.fail('the cluster has not started')
    await waitFor(
      'the head',
      HEAD_MS,
      async () => !master.isRunning || (await servesTip(gateway.url, this.#rig)),
    )
    assert.ok(master.isRunning, `the master exited (${master.exitStatus})`)
  }

  async #step(step: () => Promise<void>): Promise<void> {
    if (this.#failure === undefined) await step().catch((error: unknown) => (this.#failure = error))
  }
}
