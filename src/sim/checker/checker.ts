/**
 * The interface of a checker: events of a run, and the parts that a checker may inspect. Each promise has its
 * own checker in its own file.
 */
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import type { Consensus } from '#sim/client/consensus.ts'
import type { Cluster } from '#sim/cluster/cluster.ts'
import type { Network } from '#sim/net/network.ts'
import type { Exchange } from '#sim/user/exchange.ts'
import type { World } from '#sim/world/world.ts'
import type { Snapshot } from '#store/snapshot.ts'
import type { Decisions } from '#sim/expected/decisions.ts'

export interface Checker {
  /** A user received an answer, bound to this block. */
  answered?(answer: BoundAnswer): void
  /** A replica committed a transaction. */
  committed?(replica: string, snapshot: Snapshot): void
  /** Called at intervals during the run. */
  sampled?(): void
  /**
   * Describes something that must still end after all faults are healed, before the final comparison.
   * Undefined if nothing is left.
   */
  left?(): string | undefined
  /**
   * All faults are healed and the cluster is at rest, so all replicas should be equal. `decisions` holds the
   * feed's decision after each record.
   */
  ended?(decisions: Decisions): void
}

export interface CheckerParts {
  readonly world: World
  readonly network: Network
  readonly consensus: Consensus
  readonly cluster: Cluster
}

export interface BoundAnswer {
  readonly exchange: Exchange
  readonly items: Extract<Exchange['outcome'], { kind: 'answered' }>['items']
  /** The block that the response's headers name. */
  readonly block: BuiltBlock
}
