/**
 * Checker for P10 (no fork stops the head). It watches each replica that is behind a node, for as long as
 * no process between them restarts:
 * - If that node offers a source that is honest and complete, the replica's head moves within a deadline.
 * - If no node offers any, and the old rules cannot execute the next block, the gateway shows `fork/stopped`.
 */
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import type { SimClient } from '#sim/client/client.ts'
import { ancestorAt, commonAncestor, describe } from '#sim/client/consensus.ts'
import type { Replica } from '#sim/cluster/cluster.ts'
import { stateAvailabilityOf } from '#sim/expected/state-availability.ts'
import { type ForkPlan, offersCompleteSource } from '#sim/fault/unknown-fork.ts'
import { noCompression } from '#sim/storage/no-compression.ts'
import type { SimProcess } from '#sim/world/process.ts'
import { openStore } from '#store/open-store.ts'
import { withView } from '#store/store.ts'
import type { Checker, CheckerDeps } from './checker.ts'

/** After a source has failed or a gap, a master may be backing off from a block and from the node's P2P port. */
const MOVES_WITHIN_MS = { usually: 3_000, afterFailure: 15_000 }
/** A master may first wait a second for the input of execution. */
const REPORTS_WITHIN_MS = 1_500

export function createHeadMovesChecker(deps: CheckerDeps, plan: ForkPlan): Checker {
  const { world, consensus, cluster } = deps
  const { isPruned } = stateAvailabilityOf(deps)
  let deadlineMs = MOVES_WITHIN_MS.usually
  const watched = new Map<string, { readonly situation: string; readonly sinceMs: number }>()
  /** Returns for how long this block and these incarnations have been the same, or 0 if there is no block. */
  const lastedMs = (
    name: string,
    block: BuiltBlock | undefined,
    processes: readonly SimProcess[],
  ): number => {
    const nowMs = world.scheduler.nowMs()
    const situation = `${block?.hash} ${processes.map((process) => process.incarnations()).join()}`
    const isSteady = block !== undefined && processes.every((process) => process.isUp())
    if (!isSteady || watched.get(name)?.situation !== situation)
      watched.set(name, { situation: isSteady ? situation : '', sinceMs: nowMs })
    return nowMs - (watched.get(name)?.sinceMs ?? nowMs)
  }
  const headOf = ({ disk }: Replica): BuiltBlock | undefined => {
    const store = openStore(disk.kv, { compress: noCompression })
    return store.identity() && withView(store, ({ heads }) => consensus.block(heads.head.hash))
  }
  /** Returns the node's first block above `head`, unless it is behind, or a gap has to be crossed first. */
  const nextBlock = (head: BuiltBlock, client: SimClient): BuiltBlock | undefined => {
    const common = commonAncestor(head, client.head())
    return client.head().number > head.number && !isPruned(common)
      ? ancestorAt(client.head(), common.number + 1)
      : undefined
  }
  const checkReplica = (replica: Replica, index: number): void => {
    const { name } = replica.process
    const head = headOf(replica)
    if (head === undefined) return
    if (isPruned(head)) deadlineMs = MOVES_WITHIN_MS.afterFailure
    for (const [i, { client, process }] of cluster.clients.entries()) {
      const isDue = client.head().number > head.number && offersCompleteSource(client.offer, plan.fork)
      const isGap = ancestorAt(client.head(), head.number) !== head && nextBlock(head, client) === undefined
      const path = [process, cluster.masters[i]?.process as SimProcess, cluster.feed, replica.process]
      if (lastedMs(`${name} ${i}`, isDue && !isGap ? head : undefined, path) > deadlineMs)
        world.violate(
          'P10',
          `${name} stays at block ${describe(head)}, although ${process.name} offers a source`,
        )
    }
    const isStuck = cluster.clients.every(({ client }) => {
      const next = nextBlock(head, client)
      return client.offer?.isWithheld && next?.parent === head && next.breaksOldRules
    })
    const stuckMs = lastedMs(name, isStuck ? head : undefined, cluster.processes)
    if (stuckMs <= REPORTS_WITHIN_MS) return
    if (!cluster.runningGateway()?.status().replicas[index]?.conditions.includes('fork/stopped'))
      world.violate(
        'P10',
        `no source proves the child of block ${describe(head)}, but ${name} does not report it`,
      )
  }
  return {
    onSample() {
      if (!plan.offers.every((offer) => offersCompleteSource(offer, plan.fork)))
        deadlineMs = MOVES_WITHIN_MS.afterFailure
      cluster.replicas.forEach(checkReplica)
    },
  }
}
